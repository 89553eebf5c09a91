{{- if not .Values.peerTlsSecret }}
{{- $name := include "abide.peerSecret" . }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace $name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "abide.labels" . | nindent 4 }}
type: kubernetes.io/tls
data:
  {{- if $installed }}
  {{- toYaml $installed.data | nindent 2 }}
  {{- else }}
  {{- /* Nothing renews these certificates, and the authority's key is discarded. */}}
  {{- $days := 3650 }}
  {{- $authority := genCA "abide cluster authority" $days }}
  {{- $node := genSignedCert "abide-node" nil (list "abide-node") $days $authority }}
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $node.Cert }}
  tls.key: {{ b64enc $node.Key }}
  {{- end }}
{{- end }}
