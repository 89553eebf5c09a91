apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "abide.name" . }}
  labels: {{- include "abide.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.serviceAccountAnnotations }}
automountServiceAccountToken: false
