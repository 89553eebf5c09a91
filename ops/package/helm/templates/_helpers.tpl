{{/* Kubernetes appends 11 characters to a StatefulSet's name in a label of at most 63. */}}
{{- define "abide.name" -}}
{{ .Release.Name | replace "." "-" | trunc 52 | trimSuffix "-" }}
{{- end }}

{{- define "abide.peers" -}}
{{ include "abide.name" . }}-peers
{{- end }}

{{- define "abide.selector" -}}
app.kubernetes.io/name: abide
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "abide.labels" -}}
{{ include "abide.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* Formats a value as text. JSON keeps large numbers out of exponent notation. */}}
{{- define "abide.value" -}}
{{ if kindIs "slice" . }}{{ join "," . }}{{ else if kindIs "string" . }}{{ . }}{{ else }}{{ toJson . }}{{ end }}
{{- end }}
