{{- if .Values.scan.enabled }}
{{- $scan := .Values.scan }}
{{- $_ := required "scan.image must name an image that contains pier and the scanner; see docs/guides/scanning.md" $scan.image }}
{{- $args := concat (list "scan" "run") $scan.patterns (list "--with" $scan.with "--every" $scan.every "--follow") $scan.args }}
{{- $scanner := dict "root" . "suffix" "-scan" "values" $scan "args" $args "container" "scan" }}
apiVersion: apps/v1
kind: Deployment
{{ include "pier.metadata" (list . "-scan" dict) }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{ include "pier.podSelector" $scanner }}
  template:
    {{- include "pier.clientPod" $scanner | nindent 4 }}
{{- include "pier.account" $scanner }}
{{- end }}
