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

{{- define "abide.scheme" -}}
{{ if .Values.tlsSecret }}https{{ else }}http{{ end }}
{{- end }}

{{/* Adds the nested `settings` to the dictionary `env`, under the names of their variables. */}}
{{- define "abide.flatten" -}}
{{- range $key, $value := .settings }}
{{- $name := print $.prefix ($key | replace "." "__" | upper) }}
{{- if kindIs "map" $value }}
{{- include "abide.flatten" (dict "env" $.env "prefix" (print $name "__") "settings" $value) }}
{{- else }}
{{- $_ := set $.env $name $value }}
{{- end }}
{{- end }}
{{- end }}
