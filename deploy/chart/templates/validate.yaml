{{- /* Helm renders the files in reverse alphabetical order, so these messages come before other templates' errors. */}}
{{- if not .Values.zones }}
{{- fail "the values lack this chart's defaults; replace --reuse-values with --reset-then-reuse-values" }}
{{- end }}

{{- $isOwnImage := hasPrefix (print (include "pier.publicURL" .) "/") (print "https://" .Values.image.repository) }}
{{- if and $isOwnImage (ne .Values.image.pullPolicy "Never") }}
{{- fail "Pier can't serve its own image while it is down; set image.repository to another registry, or import the image on each machine and set image.pullPolicy to Never" }}
{{- end }}

{{- /*
A ready pod is still a member, whose vote or layers the others may need. A pod that has started but is unready is either
catching up, or has left a moment ago, so such pods may go only if a majority remains. `helm template` finds no pods.
*/}}
{{- $name := include "pier.fullname" . }}
{{- $current := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 }}
{{- $stopped := 0 }}
{{- range untilStep (int .Values.replicas) (int $current) 1 | reverse }}
{{- $pod := printf "%s-%d" $name . }}
{{- range lookup "v1" "Pod" $.Release.Namespace $pod | dig "status" "containerStatuses" list }}
{{- if and (eq .name "pier") .started }}
{{- $stopped = add1 $stopped }}
{{- if or .ready (ge $stopped (int $.Values.replicas)) }}
{{- fail (printf "lowering replicas would stop %s, which is still a member; first run `kubectl -n %s exec %s -- pier cluster leave`" $pod $.Release.Namespace $pod) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
