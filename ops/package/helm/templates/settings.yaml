{{- $name := include "abide.name" . }}
{{- $join := list }}
{{- range until (int .Values.replicas) }}
{{- $join = append $join (printf "%s-%d.%s:5122" $name . (include "abide.peers" $)) }}
{{- end }}
{{- $host := printf "%s.%s" $name .Release.Namespace }}
{{- $hosts := list $name $host (print $host ".svc") (print $host ".svc.cluster.local") }}
{{- $env := dict
  "DATA" "/data"
  "INGRESS__ADDR" "0.0.0.0:8080"
  "INGRESS__SHUTDOWN_DELAY" "2s"
  "ADMIN__ADDR" "0.0.0.0:9070"
  "ADMIN__ALLOW_REMOTE" true
  "ADMIN__HOSTS" $hosts
  "PEER__ADDR" "0.0.0.0:5122"
  "PEER__CERTS" "/certs"
  "DEPLOYMENTS__PRIVATE" true
}}
{{- /* `snapshot.restore` needs a node without `cluster.join`. */}}
{{- if ne (len $join) 1 }}
{{- $env = set $env "CLUSTER__JOIN" $join }}
{{- end }}
{{- if or .Values.peerTlsSecret (include "abide.isNewOrHas" (dict "root" . "variable" "ABIDE_PEER__TLS" "value" "require")) }}
{{- $env = set $env "PEER__TLS" "require" }}
{{- else }}
{{- /* A restarted pod must reach those that have no certificate yet. */}}
{{- $env = set $env "PEER__TLS" "allow" }}
{{- end }}
{{- with .Values.snapshots.to }}
{{- $env = set $env "SNAPSHOT__TO" . }}
{{- end }}
{{- if .Values.snapshots.keySecret }}
{{- $env = set $env "SNAPSHOT__KEY" "/backup-key/backup.key" }}
{{- end }}
{{- if .Values.tlsSecret }}
{{- range list "INGRESS" "ADMIN" }}
{{- $env = merge $env (dict (print . "__TLS_CERT") "/tls/tls.crt" (print . "__TLS_KEY") "/tls/tls.key") }}
{{- end }}
{{- end }}
{{- $tokens := toString (.Values.auth).required }}
{{- if has $tokens (list "auto" "<nil>") }}
{{- $tokens = include "abide.isNewOrHas" (dict "root" . "variable" "ABIDE_AUTH__REQUIRED" "value" "true") }}
{{- end }}
{{- if eq $tokens "true" }}
{{- $env = set $env "AUTH__REQUIRED" true }}
{{- end }}
{{- include "abide.flatten" (dict "env" $env "prefix" "AUTH__JWT__" "settings" (.Values.auth).jwt) }}
{{- include "abide.flatten" (dict "env" $env "prefix" "" "settings" .Values.settings) }}
{{- if ne $env.PEER__TLS "require" }}
{{- $env = merge $env (dict "PEER__ALLOW_PLAIN_REMOTE" true) }}
{{- end }}
{{- /* An old pod that restarts reads this ConfigMap, and may mount no certificates. The pod template then sets `allow`. */}}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace $name }}
{{- $hasCertificates := and $installed (has (get $installed.data "ABIDE_PEER__TLS") (list "allow" "require")) }}
{{- if and (eq $env.PEER__TLS "allow") (not $hasCertificates) }}
{{- $env = unset $env "PEER__TLS" }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "abide.labels" . | nindent 4 }}
data:
  {{- range $key, $value := $env }}
  ABIDE_{{ $key }}: {{ include "abide.value" $value | quote }}
  {{- end }}
