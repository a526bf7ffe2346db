{{- $fields := omit .Values.service "port" "nodePort" "labels" "annotations" }}
{{- /*
Pier limits failed logins by address, and only Local keeps the clients' addresses. A load balancer avoids the machines
without a ready pod, but the clients of a NodePort would hang there.
*/}}
{{- with get (dict "LoadBalancer" "Local" "NodePort" "Cluster") $fields.type }}
{{- $_ := set $fields "externalTrafficPolicy" ($fields.externalTrafficPolicy | default .) }}
{{- end -}}
apiVersion: v1
kind: Service
{{ include "pier.metadata" (list . "" .Values.service) }}
spec:
  {{- include "pier.fields" $fields | trim | nindent 2 }}
  selector:
    {{- include "pier.selector" . | nindent 4 }}
  ports:
    - name: registry
      port: {{ .Values.service.port }}
      targetPort: registry
      {{- with .Values.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
---
apiVersion: v1
kind: Service
{{ include "pier.metadata" (list . "-nodes" dict) }}
spec:
  clusterIP: None
  # The nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "pier.selector" . | nindent 4 }}
  ports: [{name: cluster, port: 7000}, {name: gossip, port: 7000, protocol: UDP}]
