{{- range $name, $values := .Values.exports }}
{{- $args := concat (list "export" $values.url) $values.patterns (list "--follow" "--metrics-listen" ":9501") }}
{{- $export := merge (dict "resources" (dict "requests" (dict "cpu" "100m" "memory" "128Mi"))) (omit $values "resources") }}
{{- with $values.resources }}{{ $_ := set $export "resources" . }}{{ end }}
{{- with $values.user }}
{{- $args = concat $args (list "--user" . "--password-file" "/destination/password") }}
{{- $secret := dict "secretName" $values.existingSecret "items" (list (dict "key" "password" "path" "password")) }}
{{- $_ := set $export "extraVolumes" (append ($values.extraVolumes | default list) (dict "name" "destination" "secret" $secret)) }}
{{- $_ := set $export "extraVolumeMounts" (append ($values.extraVolumeMounts | default list) (dict "name" "destination" "mountPath" "/destination")) }}
{{- end }}
{{- $suffix := print "-export-" $name }}
{{- $workload := dict "root" $ "suffix" $suffix "values" $export "args" (concat $args ($values.args | default list)) "metricsPort" 9501 }}
---
apiVersion: apps/v1
kind: Deployment
{{ include "pier.metadata" (list $ $suffix dict) }}
spec:
  # Two pods would both write each tag.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{ include "pier.podSelector" $workload }}
  template:
    {{- include "pier.clientPod" $workload | nindent 4 }}
{{- include "pier.account" $workload }}
{{- if $.Values.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ include "pier.metadata" (list $ $suffix $.Values.podMonitor) }}
spec:
  selector:
    matchLabels: {{ include "pier.podSelector" $workload }}
  podMetricsEndpoints:
    - port: metrics
      interval: 30s
      # A new pod must continue the series of the last one, which would otherwise raise the alert.
      relabelings: [{targetLabel: instance, replacement: {{ $name | quote }}}]
{{- end }}
{{- end }}
