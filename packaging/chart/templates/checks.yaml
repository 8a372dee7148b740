{{- $name := include "tenure.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $isCluster := not .Values.database.existingSecret }}
{{- if and $isCluster (not (has $replicas (list 3 5))) }}
{{- fail "replicas must be 3 or 5, unless database.existingSecret is set" }}
{{- end }}
{{- if and .Values.alerts.enabled (not .Values.serviceMonitor.enabled) }}
{{- fail "alerts.enabled needs serviceMonitor.enabled" }}
{{- end }}
{{- /* These only fail earlier and more clearly than storage-kind.yaml and update-policy.yaml, which need no lookup. */}}
{{- if lookup "apps/v1" (ternary "Deployment" "StatefulSet" $isCluster) .Release.Namespace $name }}
{{- fail "a change between nodes and a database would grant held locks again: keep database.existingSecret as it was" }}
{{- end }}
{{- $present := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int }}
{{- if lt $replicas $present }}
{{- fail (printf "the cluster has %d nodes, and fewer pods would endanger its majority: set replicas=%d" $present $present) }}
{{- end }}
