{{- define "tenure.name" -}}
{{ .Release.Name }}{{ if not (contains "tenure" .Release.Name) }}-tenure{{ end }}
{{- end }}

{{/* The only label in selectors, which Kubernetes does not allow to change. */}}
{{- define "tenure.label" -}}
app.kubernetes.io/name: {{ include "tenure.name" . }}
{{- end }}

{{- define "tenure.secret" -}}
{{ .Values.existingSecret | default (include "tenure.name" .) }}
{{- end }}

{{- define "tenure.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (print (include "tenure.name" .) "-tls") }}
{{- end }}

{{- define "tenure.serverName" -}}
{{ .Values.tls.serverName | default (include "tenure.name" .) }}
{{- end }}

{{- define "tenure.peers" -}}
{{- $name := include "tenure.name" . }}
{{- range $index := until (int .Values.replicas) }}
{{- if $index }},{{ end }}{{ add1 $index }}={{ $name }}-{{ add1 $index }}.{{ $name }}-peers:7521
{{- end }}
{{- end }}
