{{- if .Values.database.existingSecret -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "tenure.name" . }}
  {{ include "tenure.metadata" (list .) }}
spec:
  replicas: {{ .Values.replicas }}
  strategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 1 }
  selector:
    matchLabels: { {{ include "tenure.label" . }} }
  template: {{- include "tenure.pod" . | nindent 4 }}
{{- end }}
