{{- $rule := .Values.prometheusRule | default dict }}
{{- if $rule.enabled }}
{{- /* The rules group by `job`, which the operator sets to NAMESPACE/NAME of a PodMonitor. Each release is thus its own job. */}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "abide.name" . }}
  labels:
    {{- include "abide.labels" . | nindent 4 }}
    {{- range $key, $value := $rule.labels }}
    {{ quote $key }}: {{ include "abide.value" $value | quote }}
    {{- end }}
spec:
  {{- /* The file is a copy of ops/prometheus/rules.yaml. */}}
  {{- .Files.Get "files/rules.yaml" | trim | nindent 2 }}
{{- end }}
