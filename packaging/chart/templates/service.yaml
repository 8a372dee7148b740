apiVersion: v1
kind: Service
metadata:
  name: {{ include "tenure.name" . }}
  {{ include "tenure.metadata" (list . (include "tenure.label" . | fromYaml)) }}
  {{- with (.Values.service).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with (.Values.service).type }}
  type: {{ . }}
  {{- end }}
  selector: { {{ include "tenure.label" . }} }
  ports:
    - { name: https, port: 7420, targetPort: https }
    {{- if .Values.redis.enabled }}
    - { name: redis, port: 7479, targetPort: redis }
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "tenure.name" . }}
  {{ include "tenure.metadata" (list .) }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { {{ include "tenure.label" . }} }
