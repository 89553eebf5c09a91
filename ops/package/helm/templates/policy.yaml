{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "abide.name" . }}
  labels: {{- include "abide.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "abide.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 8080 }]
    - ports: [{ port: 5122 }]
      from:
        - podSelector:
            matchLabels: {{- include "abide.selector" . | nindent 14 }}
    {{- with .Values.networkPolicy.adminFrom }}
    - ports: [{ port: 9070 }]
      from: {{ toJson . }}
    {{- end }}
{{- end }}
