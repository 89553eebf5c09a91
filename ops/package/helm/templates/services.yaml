apiVersion: v1
kind: Service
metadata:
  name: {{ include "abide.name" . }}
  labels: {{- include "abide.labels" . | nindent 4 }}
spec:
  selector: {{- include "abide.selector" . | nindent 4 }}
  ports:
    - { name: ingress, port: 8080 }
    - { name: admin, port: 9070 }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "abide.peers" . }}
  labels: {{- include "abide.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "abide.selector" . | nindent 4 }}
  ports:
    - { name: peer, port: 5122 }
