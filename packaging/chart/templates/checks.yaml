{{- $name := include "tenure.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $isCluster := not .Values.database.existingSecret }}
{{- if and $isCluster (not (has $replicas (list 3 5))) }}
{{- fail "replicas must be 3 or 5, unless database.existingSecret is set" }}
{{- end }}
{{- if and .Values.alerts.enabled (not .Values.serviceMonitor.enabled) }}
{{- fail "alerts.enabled needs serviceMonitor.enabled" }}
{{- end }}
{{- if and .Values.redis.sentinel (not .Values.redis.enabled) }}
{{- fail "redis.sentinel needs redis.enabled" }}
{{- end }}
{{- if and (kindIs "float64" .Values.image.tag) (contains "e" (toString .Values.image.tag)) }}
{{- fail (printf "image.tag would be rendered as %v: put it in quotes, or use --set-string" .Values.image.tag) }}
{{- end }}
{{- /* These only fail earlier and more clearly than storage-kind.yaml and update-policy.yaml, which need no lookup. */}}
{{- if lookup "apps/v1" (ternary "Deployment" "StatefulSet" $isCluster) .Release.Namespace $name }}
{{- fail "a change between nodes and a database would grant held locks again: keep database.existingSecret as it was" }}
{{- end }}
{{- $present := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int }}
{{- if lt $replicas $present }}
{{- fail (printf "the cluster has %d nodes, and fewer pods would endanger its majority: set replicas=%d" $present $present) }}
{{- end }}
{{- /* A label of the pods has 63 characters for the name, a dash and a hash of up to 10. Installed nodes may have a shorter hash. */}}
{{- $excess := sub (len $name) 52 }}
{{- if and $isCluster (gt $excess 0) (not $present) }}
{{- fail (printf "the release name is too long for its pods: use at most %d characters" (sub (len .Release.Name) $excess)) }}
{{- end }}
