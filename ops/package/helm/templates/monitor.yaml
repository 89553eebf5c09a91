{{- $monitor := .Values.podMonitor | default dict }}
{{- if $monitor.enabled }}
{{- if and (include "abide.hasTokens" .) (not $monitor.tokenSecret) }}
{{- fail "with auth.required, set podMonitor.tokenSecret to a Secret whose key `token` has the role view" }}
{{- end }}
{{- if and .Values.networkPolicy.enabled (not .Values.networkPolicy.adminFrom) }}
{{- fail "the NetworkPolicy blocks the PodMonitor's scrapes: add Prometheus to networkPolicy.adminFrom" }}
{{- end }}
{{- /* A ServiceMonitor would overwrite the label `service` of the metrics. */}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "abide.name" . }}
  labels:
    {{- include "abide.labels" . | nindent 4 }}
    {{- range $key, $value := $monitor.labels }}
    {{ quote $key }}: {{ include "abide.value" $value | quote }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "abide.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      scheme: {{ include "abide.scheme" . }}
      interval: {{ $monitor.interval | default "15s" }}
      # A pod keeps its name when it restarts, but not its address.
      relabelings:
        - { action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance }
      {{- with $monitor.tokenSecret }}
      authorization:
        credentials: { name: {{ quote . }}, key: token }
      {{- end }}
      {{- if $monitor.tlsConfig }}
      tlsConfig: {{ toJson $monitor.tlsConfig }}
      {{- else if .Values.tlsSecret }}
      tlsConfig:
        serverName: {{ include "abide.name" . }}.{{ .Release.Namespace }}.svc
        ca:
          secret: { name: {{ quote .Values.tlsSecret }}, key: ca.crt }
      {{- end }}
{{- end }}
