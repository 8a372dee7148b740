apiVersion: v1
kind: Service
metadata:
  name: {{ include "tenure.name" . }}
  labels: { {{ include "tenure.label" . }} }
spec:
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
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { {{ include "tenure.label" . }} }
