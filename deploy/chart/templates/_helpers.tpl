{{/* The name of the StatefulSet, and the prefix of all other names. */}}
{{- define "pier.fullname" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{/* The selector has no version, since Kubernetes can't change it later. */}}
{{- define "pier.selector" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default "pier" }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Copies some values to fields with the same names, unless they are empty. It takes a dictionary. */}}
{{- define "pier.fields" -}}
{{- range $name, $value := . }}
{{- if $value }}
{{ $name }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* An object's metadata. It takes the root context, a suffix for the name, and values with labels or annotations. */}}
{{- define "pier.metadata" -}}
{{- $root := index . 0 }}
{{- $values := index . 2 }}
{{- $own := set (include "pier.selector" $root | fromYaml) "app.kubernetes.io/version" $root.Chart.AppVersion -}}
metadata:
  name: {{ $values.name | default (print (include "pier.fullname" $root) (index . 1)) }}
  labels:
    {{- merge dict ($values.labels | default dict) $own $root.Values.global.commonLabels | toYaml | nindent 4 }}
  {{- with $values.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
{{- end }}

{{- define "pier.image" -}}
{{- with .Values.image }}
{{- .repository }}:{{ .tag | default $.Chart.AppVersion }}{{ with .digest }}@{{ . }}{{ end }}
{{- end }}
{{- end }}

{{/*
The nodes, the two jobs, the scanner and the exports are the chart's workloads. Templates get a workload as a dictionary,
which has the root context as "root", the suffix of its name as "suffix", and its section of the values as "values".
*/}}

{{/* Only the nodes' labels have no suffix, so the Services select no other pod. It takes a workload. */}}
{{- define "pier.podSelector" -}}
{{- $labels := include "pier.selector" .root | fromYaml }}
{{- set $labels "app.kubernetes.io/name" (print (get $labels "app.kubernetes.io/name") .suffix) | toJson }}
{{- end }}

{{/* The name of a workload's service account, or nothing for the namespace's default account. */}}
{{- define "pier.accountName" -}}
{{- with .values.serviceAccount }}
{{- if .name }}{{ .name }}{{ else if .create }}{{ include "pier.fullname" $.root }}{{ $.suffix }}{{ end }}
{{- end }}
{{- end }}

{{/* A workload's ServiceAccount, if the chart is to create it. */}}
{{- define "pier.account" -}}
{{- if (.values.serviceAccount).create }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "pier.metadata" (list .root .suffix .values.serviceAccount) }}
{{- else if or (.values.serviceAccount).annotations (.values.serviceAccount).labels }}
{{- fail "the annotations and labels of a service account need serviceAccount.create" }}
{{- end }}
{{- end }}

{{/* A pod's metadata, and the beginning of its spec. It takes a workload, which may have further "annotations". */}}
{{- define "pier.pod" -}}
{{- $all := .root.Values }}
{{- $security := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") "fsGroupChangePolicy" "OnRootMismatch" }}
{{- if and $all.userID (not $all.openshift) }}
{{- range list "runAsUser" "runAsGroup" "fsGroup" }}{{ $_ := set $security . (int64 $all.userID) }}{{ end }}
{{- end }}
{{- $pullSecrets := list }}
{{- range concat $all.image.pullSecrets $all.global.imagePullSecrets }}
{{- $pullSecrets = append $pullSecrets (kindIs "string" . | ternary (dict "name" .) .) }}
{{- end }}
{{- $fields := pick .values "nodeSelector" "tolerations" "affinity" "hostAliases" }}
{{- $_ := set $fields "imagePullSecrets" $pullSecrets }}
{{- $_ := set $fields "serviceAccountName" (include "pier.accountName" .) }}
{{- $_ := set $fields "priorityClassName" (.values.priorityClassName | default $all.global.priorityClassName) -}}
metadata:
  labels:
    {{- merge (include "pier.podSelector" . | fromJson) (.values.podLabels | default dict) $all.global.commonLabels | toYaml | nindent 4 }}
  {{- with merge dict (.annotations | default dict) (.values.podAnnotations | default dict) }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  enableServiceLinks: false
  automountServiceAccountToken: {{ .values.automountServiceAccountToken | default false }}
  securityContext:
    {{- mergeOverwrite $security (.values.securityContext | default dict) | toYaml | nindent 4 }}
  {{- with include "pier.fields" $fields }}{{ trim . | nindent 2 }}{{ end }}
{{- end }}

{{/* The fields that all containers have. It takes a workload. */}}
{{- define "pier.container" -}}
{{- $security := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
imagePullPolicy: {{ .root.Values.image.pullPolicy }}
securityContext:
  {{- mergeOverwrite $security (.values.containerSecurityContext | default dict) | toYaml | nindent 2 }}
{{- include "pier.fields" (pick .values "resources") }}
{{- end }}

{{/* The name of the Secret with the registry's certificate, or nothing. */}}
{{- define "pier.tlsSecret" -}}
{{- if and .Values.tls.existingSecret .Values.tls.issuerRef }}{{ fail "set either tls.existingSecret or tls.issuerRef" }}{{ end }}
{{- if .Values.tls.issuerRef }}{{ include "pier.fullname" . }}-tls{{ else }}{{ .Values.tls.existingSecret }}{{ end }}
{{- end }}

{{/* "true" if the cluster's own CA signs the registry's certificate, and otherwise nothing. */}}
{{- define "pier.hasOwnCA" -}}
{{- if and (eq (toString .Values.settings.tls) "auto") (not (include "pier.tlsSecret" .)) }}true{{ end }}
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
{{- if include "pier.hasOwnCA" . }}
{{- $service := include "pier.fullname" . }}
{{- $names = concat $names (list $service (printf "%s.%s.svc" $service .Release.Namespace)) }}
{{- end }}
{{- if include "pier.tlsSecret" . }}
{{- if or (eq (toString $settings.tls) "acme") (hasKey $settings "tls-cert") }}
{{- fail "both tls and settings name a source for the certificate; remove one of them" }}
{{- end }}
{{- $settings = merge (dict "tls-cert" "/tls/tls.crt" "tls-key" "/tls/tls.key") (omit $settings "tls") }}
{{- end }}
{{- $_ := set $settings "hostnames" (concat $names ($settings.hostnames | default list)) }}
{{- if index $settings "admin-user" }}{{ $_ := set $settings "admin-password-file" "/secret/admin-password" }}{{ end }}
{{- /* A node can't see the port of a proxy or of the Service, but needs it to name images in events. */}}
{{- $hasOtherPort := and (or $settings.tls (index $settings "tls-cert")) (ne (int .Values.service.port) 5000) }}
{{- if and (or (index $settings "trusted-proxies") $hasOtherPort) (not (hasKey $settings "public-url")) }}
{{- $_ := set $settings "public-url" (include "pier.publicURL" .) }}
{{- end }}
{{- toYaml $settings }}
{{- end }}

{{/* The seconds that a node has to stop, with 25 to hand over and close its files. Helm adds durations only to dates. */}}
{{- define "pier.gracePeriod" -}}
{{- $delay := index .Values.settings "shutdown-delay" | default "5s" }}
{{- $timeout := index .Values.settings "shutdown-timeout" | default "5m" }}
{{- toDate "2006Z07" "1970Z" | mustDateModify $delay | mustDateModify $timeout | unixEpoch | add 25 }}
{{- end }}

{{- define "pier.requireProxy" -}}
{{- if include "pier.tlsSecret" . }}
{{- fail "behind an Ingress or an HTTPRoute, the proxy has the certificate; leave tls empty, and set ingress.tlsSecret. For cert-manager, also add cert-manager.io/cluster-issuer to ingress.annotations" }}
{{- end }}
{{- if or .Values.settings.tls (not (index .Values.settings "trusted-proxies")) }}
{{- fail "behind an Ingress or an HTTPRoute, set settings.tls to \"\", and settings.trusted-proxies to the network of the proxy's pods" }}
{{- end }}
{{- end }}

{{/* A CronJob that runs a command of pier. It takes a workload with "args". */}}
{{- define "pier.job" -}}
apiVersion: batch/v1
kind: CronJob
{{ include "pier.metadata" (list .root .suffix dict) }}
spec:
  schedule: {{ .values.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      {{- with .values.activeDeadlineSeconds }}
      activeDeadlineSeconds: {{ int64 . }}
      {{- end }}
      template:
        {{- include "pier.clientPod" . | nindent 8 }}
          # With OnFailure, Kubernetes would delete the pod of a failed job, and its log.
          restartPolicy: Never
{{- include "pier.account" . }}
{{- end }}

{{/* A pod that calls the registry. It takes a workload with "args", which may have a "metricsPort". */}}
{{- define "pier.clientPod" -}}
{{- $secret := required (printf "the workload pier%s needs an existingSecret" .suffix) .values.existingSecret -}}
{{- $hasOwnCA := include "pier.hasOwnCA" .root -}}
{{- $address := printf "%s:%d" (include "pier.fullname" .root) (int .root.Values.service.port) -}}
{{ include "pier.pod" . }}
  containers:
    - name: {{ .container | default "pier" }}
      image: {{ .values.image | default (include "pier.image" .root) | quote }}
      {{- include "pier.container" . | nindent 6 }}
      args: {{ toJson .args }}
      {{- with .metricsPort }}
      ports: [{name: metrics, containerPort: {{ . }}}]
      {{- end }}
      envFrom: [{secretRef: {name: {{ $secret | quote }}}}]
      env:
        - name: PIER_SERVER
          {{- if $hasOwnCA }}
          value: https://{{ $address }}
          {{- else }}
          value: {{ include "pier.publicURL" .root }}
          {{- end }}
        - {name: SSL_CERT_DIR, value: /ca}
        {{- with .values.extraEnv }}{{ toYaml . | nindent 8 }}{{ end }}
      volumeMounts:
        - {name: temporary, mountPath: /data}
        - {name: ca, mountPath: /ca}
        {{- if $hasOwnCA }}
        - {name: pier-ca, mountPath: /etc/pier/certs.d}
        {{- end }}
        {{- if .values.existingClaim }}
        - {name: backup, mountPath: /backup}
        {{- end }}
        {{- with .values.extraVolumeMounts }}{{ toYaml . | nindent 8 }}{{ end }}
  volumes:
    - {name: temporary, emptyDir: {}}
    {{- /* The pod trusts the CAs in /ca for every host, and the cluster's own CA only for the registry. */}}
    - name: ca
      secret:
        secretName: {{ $secret | quote }}
        optional: true
        items: [{key: {{ if $hasOwnCA }}other-ca.crt{{ else }}ca.crt{{ end }}, path: ca.crt}]
    {{- if $hasOwnCA }}
    - name: pier-ca
      secret:
        secretName: {{ $secret | quote }}
        optional: true
        items: [{key: ca.crt, path: "{{ $address }}/ca.crt"}]
    {{- end }}
    {{- with .values.existingClaim }}
    - {name: backup, persistentVolumeClaim: {claimName: {{ . | quote }}}}
    {{- end }}
    {{- with .values.extraVolumes }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}
