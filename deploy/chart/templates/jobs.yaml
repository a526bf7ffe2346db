{{- if .Values.backup.enabled }}
{{- $target := first .Values.backup.args | default "" }}
{{- $isOnClaim := and .Values.backup.existingClaim (hasPrefix "/backup/" (print (clean $target) "/")) }}
{{- if not (or (hasPrefix "s3://" $target) $isOnClaim) }}
{{- fail "backup.args must begin with a target that outlives the pod: s3://BUCKET/PREFIX, or /backup/DIRECTORY together with backup.existingClaim" }}
{{- end }}
{{ include "pier.job" (dict "root" . "suffix" "-backup" "values" .Values.backup "args" (concat (list "backup" "create") .Values.backup.args)) }}
{{- end }}
{{- if .Values.inUse.enabled }}
{{- $role := printf "%s-%s-in-use" .Release.Namespace (include "pier.fullname" .) }}
{{- $args := list "image" "in-use" "set" "--in-cluster" "--host" (printf "%s,%s:%d" .Values.hostname .Values.hostname (int .Values.service.port)) }}
{{- $job := dict "root" . "suffix" "-in-use" "values" .Values.inUse "args" $args }}
{{- $account := include "pier.accountName" $job | required "inUse.serviceAccount needs create or a name" }}
---
{{ include "pier.job" $job }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "pier.metadata" (list . "" (dict "name" $role)) }}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [apps], resources: [replicasets, controllerrevisions], verbs: [list]}
  - {apiGroups: [batch], resources: [cronjobs, jobs], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
{{ include "pier.metadata" (list . "" (dict "name" $role)) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }}}
subjects: [{kind: ServiceAccount, name: {{ $account }}, namespace: {{ .Release.Namespace }}}]
{{- end }}
