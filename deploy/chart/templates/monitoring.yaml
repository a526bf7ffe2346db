{{- if .Values.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ include "pier.metadata" (list . "" .Values.podMonitor) }}
spec:
  selector:
    matchLabels:
      {{- include "pier.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: 30s
      # A pod keeps its name, but not its address.
      relabelings: [{sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}]
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "pier.metadata" (list . "" .Values.prometheusRule) }}
spec:
  {{- .Files.Get "files/alerts.yaml" | nindent 2 }}
{{- end }}
