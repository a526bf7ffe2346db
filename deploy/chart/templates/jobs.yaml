{{- if .Values.backup.enabled }}
{{- if not .Values.backup.args }}{{ fail "backup.args must name the target, such as s3://bucket/pier" }}{{ end }}
{{ include "pier.job" (dict "root" . "name" "backup" "job" .Values.backup "args" (prepend .Values.backup.args "backup")) }}
{{- end }}
{{- if .Values.inUse.enabled }}
{{- $role := printf "%s-%s-in-use" .Release.Namespace .Release.Name }}
{{- $args := list "in-use" "set" "--in-cluster" "--host" (printf "%s,%s:%d" .Values.hostname .Values.hostname (int .Values.service.port)) }}
---
{{ include "pier.job" (dict "root" . "name" "in-use" "job" .Values.inUse "account" true "args" $args) }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}-in-use
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [apps], resources: [replicasets, controllerrevisions], verbs: [list]}
  - {apiGroups: [batch], resources: [cronjobs], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }}}
subjects: [{kind: ServiceAccount, name: {{ .Release.Name }}-in-use, namespace: {{ .Release.Namespace }}}]
{{- end }}
