{{- if .Values.config -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tenure.name" . }}
data:
  tenure.toml: {{ toJson .Values.config }}
{{- end }}
