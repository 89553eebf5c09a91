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

{{/* Hashes the settings for a fixed number of replicas, because running nodes do not need a longer or shorter `cluster.join`. */}}
{{- define "abide.checksum" -}}
{{- $values := mergeOverwrite (deepCopy .Values) (dict "replicas" 3) }}
{{- include (print .Template.BasePath "/settings.yaml") (dict "Values" $values "Release" .Release "Template" .Template) | sha256sum }}
{{- end }}

{{/* Is not empty if the switch `value` is on. `auto` is on for a new release, and for one that has the `annotation`. */}}
{{- define "abide.isOn" -}}
{{- $choice := toString (index .root.Values .value) }}
{{- if not (has $choice (list "auto" "true" "false" "<nil>")) }}
{{- fail (print .value " must be auto, true or false") }}
{{- else if eq $choice "auto" }}
{{- $installed := lookup "apps/v1" "StatefulSet" .root.Release.Namespace (include "abide.name" .root) }}
{{- if or (not $installed) (hasKey ($installed.metadata.annotations | default dict) .annotation) }}true{{ end }}
{{- else if eq $choice "true" }}true
{{- end }}
{{- end }}

{{/* Is not empty if the nodes take `processors` from their CPU request. */}}
{{- define "abide.sizesFromRequest" -}}
{{- $isOn := include "abide.isOn" (dict "root" . "value" "sizeFromRequest" "annotation" "abide/size-from-request") }}
{{- if not (hasKey (.Values.settings | default dict) "processors") }}{{ $isOn }}{{ end }}
{{- end }}

{{/* Is not empty if the nodes take `cluster.zone` from their machines. */}}
{{- define "abide.zoneFromMachine" -}}
{{- $isOn := include "abide.isOn" (dict "root" . "value" "zoneFromMachine" "annotation" "abide/zone-from-machine") }}
{{- $variables := print (include (print .Template.BasePath "/settings.yaml") .) (toJson .Values.env) }}
{{- if not (contains "ABIDE_CLUSTER__ZONE" $variables) }}{{ $isOn }}{{ end }}
{{- end }}

{{- define "abide.peerSecret" -}}
{{ .Values.peerTlsSecret | default (print (include "abide.name" .) "-peer-certificates") }}
{{- end }}

{{/* Is not empty if the release is new, or if its installed `variable` has the `value`. */}}
{{- define "abide.isNewOrHas" -}}
{{- $installed := lookup "v1" "ConfigMap" .root.Release.Namespace (include "abide.name" .root) }}
{{- if or (not $installed) (eq (get $installed.data .variable) .value) }}true{{ end }}
{{- end }}

{{/* Is not empty if the nodes require tokens, by any value. */}}
{{- define "abide.hasTokens" -}}
{{- if contains "ABIDE_AUTH__REQUIRED: \"true\"" (include (print .Template.BasePath "/settings.yaml") .) }}true{{ end }}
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
