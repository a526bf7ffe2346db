{{- $name := include "pier.fullname" . }}
{{- $pods := list }}
{{- range until (int .Values.replicas) }}{{ $pods = append $pods (printf "%s-%d" $name .) }}{{ end }}
{{- range .Values.settings.maintenance }}
{{- if not (has . $pods) }}{{ fail (printf "settings.maintenance names %s, but the pods are %s" . (join ", " $pods)) }}{{ end }}
{{- end }}
{{- /* The checksum restarts all pods when a setting changes, which the maintenance of one pod must not do. */}}
{{- $checksum := omit (include "pier.settings" . | fromYaml) "maintenance" | toYaml | sha256sum }}
{{- $nodes := dict "root" . "suffix" "" "values" .Values.AsMap "annotations" (dict "checksum/settings" $checksum) }}
{{- $spread := .Values.topologySpreadConstraints }}
{{- if .Values.zones.enabled }}
{{- if semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version }}
{{- fail "zones.enabled needs Kubernetes 1.35, which tells a pod its zone; on older versions, use topologySpreadConstraints" }}
{{- end }}
{{- if hasKey .Values.settings "zone" }}{{ fail "with zones.enabled, each pod has its machine's zone; remove settings.zone" }}{{ end }}
{{- $spread = $spread | default (list (dict "topologyKey" "topology.kubernetes.io/zone" "maxSkew" 1 "whenUnsatisfiable" "DoNotSchedule")) }}
{{- end }}
{{- $founders := min 3 .Values.replicas }}
{{- $join := list }}
{{- range until (int $founders) }}{{ $join = append $join (printf "%s-%d.%s-nodes:7000" $name . $name) }}{{ end -}}
apiVersion: v1
kind: ConfigMap
{{ include "pier.metadata" (list . "" dict) }}
data:
  pier.yaml: |
    {{- include "pier.settings" . | trim | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
{{ include "pier.metadata" (list . "" dict) }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  # The first node can't become ready alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "pier.selector" . | nindent 6 }}
  template:
    {{- include "pier.pod" $nodes | nindent 4 }}
      terminationGracePeriodSeconds: {{ include "pier.gracePeriod" . }}
      {{- with $spread }}
      topologySpreadConstraints:
        {{- range . }}
        {{- $selector := .labelSelector | default (dict "matchLabels" (include "pier.selector" $ | fromYaml)) }}
        - {{ set (deepCopy .) "labelSelector" $selector | toJson }}
        {{- end }}
      {{- end }}
      {{- if not .Values.affinity }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "pier.selector" . | nindent 18 }}
      {{- end }}
      containers:
        - name: pier
          image: {{ include "pier.image" . | quote }}
          {{- include "pier.container" $nodes | nindent 10 }}
          args: {{ concat (list "serve" "--config" "/etc/pier/pier.yaml") .Values.extraArgs | toJson }}
          {{- with .Values.envFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          env:
            - {name: PIER_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: PIER_CLUSTER_ADVERTISE, value: "$(PIER_NAME).{{ $name }}-nodes:7000"}
            {{- if gt $founders 1 }}
            # Only the first three pods are named, so that scaling restarts none.
            - {name: PIER_JOIN, value: {{ join "," $join | quote }}}
            - {name: PIER_BOOTSTRAP_EXPECT, value: "3"}
            {{- end }}
            # Many storage classes open a volume's root to all users, so the data gets a directory of its own.
            - {name: PIER_DATA_DIR, value: /data/pier}
            - {name: PIER_INITIAL_SECRET_FILE, value: /secret/cluster.secret}
            - {name: PIER_METRICS_LISTEN, value: "0.0.0.0:9500"}
            - {name: PIER_OPEN, value: {{ .Values.settings.open | default false | quote }}}
            {{- if .Values.zones.enabled }}
            - {name: PIER_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: registry, containerPort: 5000}
            - {name: metrics, containerPort: 9500}
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 43200 # A repair in maintenance mode may take a day.
          # A rollout or a drain goes on only when this node has caught up. The probe must also notice within
          # shutdown-delay that the node is leaving.
          readinessProbe:
            httpGet: {path: "/readyz?for=restart", port: metrics}
            periodSeconds: 1
            failureThreshold: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 30
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: settings, mountPath: /etc/pier, readOnly: true}
            - {name: secret, mountPath: /secret, readOnly: true}
            {{- if include "pier.tlsSecret" . }}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - {name: settings, configMap: {name: {{ $name }}}}
        - {name: secret, secret: {secretName: {{ .Values.existingSecret | quote }}, defaultMode: 288}}
        {{- with include "pier.tlsSecret" . }}
        - {name: tls, secret: {secretName: {{ . | quote }}, defaultMode: 288}}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    # Without the version and the kind, Argo CD's server-side apply stays out of sync (argo-cd issue 11143).
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.storage.size | quote }}}}
{{- include "pier.account" $nodes }}
{{- if and .Values.podDisruptionBudget.enabled (gt $founders 1) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "pier.metadata" (list . "" dict) }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "pier.selector" . | nindent 6 }}
{{- end }}
