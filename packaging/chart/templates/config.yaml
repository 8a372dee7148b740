{{- if .Values.config -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tenure.name" . }}
  {{ include "tenure.metadata" (list .) }}
data:
  tenure.toml: {{ toJson .Values.config }}
{{- end }}
