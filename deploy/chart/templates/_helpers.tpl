{{/* The selector has no version, since Kubernetes can't change it later. */}}
{{- define "pier.selector" -}}
app.kubernetes.io/name: pier
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "pier.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
{{ include "pier.container" . }}
{{- end }}

{{- define "pier.container" -}}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "pier.pod" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}
  fsGroupChangePolicy: OnRootMismatch
  {{- with .Values.userID }}
  runAsUser: {{ int64 . }}
  runAsGroup: {{ int64 . }}
  fsGroup: {{ int64 . }}
  {{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- end }}

{{/* The URL at which clients reach the registry. A proxy is expected to serve HTTPS on the default port. */}}
{{- define "pier.publicURL" -}}
{{- if index .Values.settings "public-url" -}}
{{ index .Values.settings "public-url" | trimSuffix "/" }}
{{- else if or (index .Values.settings "trusted-proxies") (eq (int .Values.service.port) 443) -}}
https://{{ .Values.hostname }}
{{- else -}}
https://{{ .Values.hostname }}:{{ .Values.service.port }}
{{- end }}
{{- end }}

{{/* pier.yaml. The cluster's own CA also signs the Service's names. */}}
{{- define "pier.settings" -}}
{{- range list "name" "data-dir" "listen" "cluster-listen" "cluster-advertise" "join" "bootstrap-expect" "metrics-listen" "initial-secret-file" }}
{{- if hasKey $.Values.settings . }}{{ fail (printf "the chart sets %s itself; remove it from settings" .) }}{{ end }}
{{- end }}
{{- $settings := omit .Values.settings "open" }}
{{- $names := list .Values.hostname }}
{{- if eq (toString $settings.tls) "auto" }}
{{- $names = concat $names (list .Release.Name (printf "%s.%s.svc" .Release.Name .Release.Namespace)) }}
{{- end }}
{{- $_ := set $settings "hostnames" (concat $names ($settings.hostnames | default list)) }}
{{- if index $settings "admin-user" }}{{ $_ := set $settings "admin-password-file" "/secret/admin-password" }}{{ end }}
{{- /* A node can't see the port of a proxy or of the Service, but needs it to name images in events. */}}
{{- $hasOtherPort := and $settings.tls (ne (int .Values.service.port) 5000) }}
{{- if and (or (index $settings "trusted-proxies") $hasOtherPort) (not (hasKey $settings "public-url")) }}
{{- $_ := set $settings "public-url" (include "pier.publicURL" .) }}
{{- end }}
{{- toYaml $settings }}
{{- end }}

{{- define "pier.requireProxy" -}}
{{- if or .Values.settings.tls (not (index .Values.settings "trusted-proxies")) }}
{{- fail "behind an Ingress or an HTTPRoute, set settings.tls to \"\", and settings.trusted-proxies to the network of the proxy's pods" }}
{{- end }}
{{- end }}

{{/* A CronJob that runs a command of pier. It takes the root context, a name, the job's values and its arguments. */}}
{{- define "pier.job" -}}
{{- $root := .root }}
{{- $secret := required (printf "the job %s needs an existingSecret" .name) .job.existingSecret -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $root.Release.Name }}-{{ .name }}
spec:
  schedule: {{ .job.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        spec:
          {{- include "pier.pod" $root | nindent 10 }}
          restartPolicy: OnFailure
          {{- if .account }}
          serviceAccountName: {{ $root.Release.Name }}-{{ .name }}
          {{- else }}
          automountServiceAccountToken: false
          {{- end }}
          containers:
            - name: pier
              {{- include "pier.image" $root | nindent 14 }}
              args: {{ toJson .args }}
              {{- include "pier.client" (dict "root" $root "secret" $secret) | nindent 14 }}
          {{- include "pier.clientVolumes" $secret | nindent 10 }}
{{- end }}

{{/* What a container needs to call the registry. It takes the root context and the name of a Secret. */}}
{{- define "pier.client" -}}
envFrom: [{secretRef: {name: {{ .secret | quote }}}}]
env:
  - name: PIER_SERVER
    {{- if eq (toString .root.Values.settings.tls) "auto" }}
    value: https://{{ .root.Release.Name }}:{{ .root.Values.service.port }}
    {{- else }}
    value: {{ include "pier.publicURL" .root }}
    {{- end }}
  - {name: SSL_CERT_DIR, value: /ca}
volumeMounts: [{name: temporary, mountPath: /data}, {name: ca, mountPath: /ca}]
{{- end }}

{{/* The volumes that pier.client mounts. It takes the name of the Secret. */}}
{{- define "pier.clientVolumes" -}}
volumes:
  - {name: temporary, emptyDir: {}}
  - {name: ca, secret: {secretName: {{ . | quote }}, optional: true, items: [{key: ca.crt, path: ca.crt}]}}
{{- end }}
