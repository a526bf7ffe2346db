apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "pier.selector" . | nindent 4 }}
  ports: [{name: registry, port: {{ .Values.service.port }}, targetPort: registry}]
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
spec:
  clusterIP: None
  # The nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "pier.selector" . | nindent 4 }}
  ports: [{name: cluster, port: 7000}, {name: gossip, port: 7000, protocol: UDP}]
