{{- /* An upgrade with --reuse-values lacks newer values. */}}
{{- $stopWait := hasKey .Values "stopWaitSeconds" | ternary .Values.stopWaitSeconds 20 | int }}
{{- $zoneFromMachine := include "abide.zoneFromMachine" . }}
{{- $variables := print (include (print .Template.BasePath "/settings.yaml") .) (toJson .Values.env) }}
{{- $scheme := include "abide.scheme" . -}}
{{- $sizesFromRequest := include "abide.sizesFromRequest" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "abide.name" . }}
  labels: {{- include "abide.labels" . | nindent 4 }}
  annotations:
    {{- if $sizesFromRequest }}
    abide/size-from-request: "true"
    {{- end }}
    {{- if $zoneFromMachine }}
    abide/zone-from-machine: "true"
    {{- end }}
spec:
  serviceName: {{ include "abide.peers" . }}
  replicas: {{ int .Values.replicas }}
  # The first node founds the cluster only after all others have reported an empty folder.
  podManagementPolicy: Parallel
  # A restarted node is ready once it has caught up. Load balancers then get time to add it before the next one stops.
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "abide.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "abide.labels" . | nindent 8 }}
        {{- range $name, $value := .Values.podLabels }}
        {{ quote $name }}: {{ include "abide.value" $value | quote }}
        {{- end }}
      {{- $checksum := include "abide.checksum" . }}
      {{- $defaults := dict "checksum/settings" $checksum "prometheus.io/scrape" "true" "prometheus.io/port" "9070" "prometheus.io/scheme" $scheme }}
      annotations: {{- mergeOverwrite $defaults .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      serviceAccountName: {{ include "abide.name" . }}
      # A Service named abide would add ABIDE_* variables, which look like settings.
      enableServiceLinks: false
      # The rest of a stop takes up to 40 s, including the last cut of a single node.
      terminationGracePeriodSeconds: {{ add .Values.preStopSeconds $stopWait 40 }}
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      {{- if .Values.affinity }}
      affinity: {{ toJson .Values.affinity }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "abide.selector" . | nindent 20 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "abide.selector" . | nindent 14 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: abide
          image: "{{ required "set image.repository to the image that you pushed" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion | include "abide.value" }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          envFrom:
            - configMapRef:
                name: {{ include "abide.name" . }}
            {{- with .Values.snapshots.credentialsSecret }}
            - secretRef:
                name: {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: ABIDE_PEER__ADVERTISE
              value: $(POD_NAME).{{ include "abide.peers" . }}:5122
            {{- if not (contains "ABIDE_PEER__TLS" $variables) }}
            - { name: ABIDE_PEER__TLS, value: allow }
            {{- if not (contains "ABIDE_PEER__ALLOW_PLAIN_REMOTE" (toJson .Values.env)) }}
            # The ConfigMap loses this variable with `require`, while this pod may still restart.
            - { name: ABIDE_PEER__ALLOW_PLAIN_REMOTE, value: "true" }
            {{- end }}
            {{- end }}
            {{- if $zoneFromMachine }}
            # Kubernetes copies this label from the pod's machine since 1.35. Without it, the zone is empty.
            - name: ABIDE_CLUSTER__ZONE
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
            {{- end }}
            {{- if $sizesFromRequest }}
            # Kubernetes rounds the request up. Without a request it passes 0, and the node counts the processors itself.
            - name: ABIDE_PROCESSORS
              valueFrom:
                resourceFieldRef: { resource: requests.cpu, divisor: "1" }
            {{- end }}
            {{- if ne $stopWait 20 }}
            - name: ABIDE_HANDLERS__STOP_WAIT
              value: {{ $stopWait }}s
            {{- end }}
            {{- with (.Values.auth).oidcSecret }}
            - name: ABIDE_AUTH__JWT__CLIENT_SECRET
              valueFrom:
                secretKeyRef: { name: {{ quote . }}, key: client-secret }
            {{- end }}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - { name: ingress, containerPort: 8080 }
            - { name: admin, containerPort: 9070 }
            - { name: peer, containerPort: 5122 }
          startupProbe:
            httpGet: { path: /live, port: admin, scheme: {{ upper $scheme }} }
            periodSeconds: 2
            failureThreshold: 300
          readinessProbe:
            httpGet: { path: "/ready?partial=true", port: admin, scheme: {{ upper $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: { path: /live, port: admin, scheme: {{ upper $scheme }} }
            timeoutSeconds: 5
            failureThreshold: 6
          {{- with int .Values.preStopSeconds }}
          lifecycle:
            preStop:
              sleep:
                seconds: {{ . }}
          {{- end }}
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: tmp, mountPath: /tmp }
            {{- if .Values.snapshots.keySecret }}
            - { name: backup-key, mountPath: /backup-key, readOnly: true }
            {{- end }}
            - { name: certs, mountPath: /certs, readOnly: true }
            {{- if .Values.tlsSecret }}
            - { name: tls, mountPath: /tls, readOnly: true }
            {{- end }}
      volumes:
        - { name: tmp, emptyDir: {} }
        {{- with .Values.snapshots.keySecret }}
        - name: backup-key
          secret:
            secretName: {{ quote . }}
            defaultMode: 0440
        {{- end }}
        - name: certs
          secret:
            secretName: {{ include "abide.peerSecret" . | quote }}
            defaultMode: 0440
        {{- with .Values.tlsSecret }}
        - name: tls
          secret:
            secretName: {{ quote . }}
            defaultMode: 0440
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
