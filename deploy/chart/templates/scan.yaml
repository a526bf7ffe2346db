{{- if .Values.scan.enabled }}
{{- $scan := .Values.scan }}
{{- $secret := required "scan needs an existingSecret" $scan.existingSecret }}
{{- $image := required "scan.image must name an image that contains pier and the scanner; see docs/guides/scanning.md" $scan.image }}
{{- /* The labels differ from those of the nodes, so that the Services don't select this pod. */}}
{{- $labels := dict "app.kubernetes.io/name" "pier-scan" "app.kubernetes.io/instance" .Release.Name }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-scan
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ toJson $labels }}
    spec:
      {{- include "pier.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: scan
          image: {{ $image | quote }}
          {{- include "pier.container" . | nindent 10 }}
          args: {{ concat (list "scan") $scan.patterns (list "--with" $scan.with "--every" $scan.every "--follow") $scan.args | toJson }}
          resources: {{ toJson $scan.resources }}
          {{- include "pier.client" (dict "root" . "secret" $secret) | nindent 10 }}
      {{- include "pier.clientVolumes" $secret | nindent 6 }}
{{- end }}
