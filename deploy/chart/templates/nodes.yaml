{{- $name := .Release.Name }}
{{- $founders := min 3 .Values.replicas }}
{{- $join := list }}
{{- range until (int $founders) }}{{ $join = append $join (printf "%s-%d.%s-nodes:7000" $name . $name) }}{{ end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
data:
  pier.yaml: |
    {{- include "pier.settings" . | trim | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "pier.selector" . | nindent 4 }}
    app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  # The first node can't become ready alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "pier.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "pier.selector" . | nindent 8 }}
      annotations:
        checksum/settings: {{ include "pier.settings" . | sha256sum | quote }}
    spec:
      {{- include "pier.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ toJson . }}
      {{- end }}
      terminationGracePeriodSeconds: 40
      {{- with .Values.nodeSelector }}
      nodeSelector: {{ toJson . }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{ toJson . }}
      {{- end }}
      {{- if .Values.affinity }}
      affinity: {{ toJson .Values.affinity }}
      {{- else }}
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
          {{- include "pier.image" . | nindent 10 }}
          args: [serve, --config, /etc/pier/pier.yaml]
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
          ports:
            - {name: registry, containerPort: 5000}
            - {name: metrics, containerPort: 9500}
          # A rollout or a drain goes on only when this node has caught up with a leader.
          startupProbe:
            httpGet: {path: "/readyz?for=restart", port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1800
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 30
          # The Service needs a moment to drop the pod.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: settings, mountPath: /etc/pier, readOnly: true}
            - {name: secret, mountPath: /secret, readOnly: true}
      volumes:
        - {name: settings, configMap: {name: {{ $name }}}}
        - {name: secret, secret: {secretName: {{ .Values.existingSecret | quote }}, defaultMode: 288}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.storage.size | quote }}}}
{{- if gt $founders 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "pier.selector" . | nindent 6 }}
{{- end }}
