apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "abide.name" . }}
  labels: {{- include "abide.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "abide.selector" . | nindent 6 }}
