{{- define "tenure.name" -}}
{{ .Release.Name }}{{ if not (contains "tenure" .Release.Name) }}-tenure{{ end }}
{{- end }}

{{/* The only label in selectors, which Kubernetes does not allow to change. */}}
{{- define "tenure.label" -}}
app.kubernetes.io/name: {{ include "tenure.name" . }}
{{- end }}

{{/* The namespace and the labels of an object. Takes a list: the context, and any labels of that object. */}}
{{- define "tenure.metadata" -}}
namespace: {{ quote (first .).Release.Namespace }}
{{- include "tenure.labels" . }}
{{- end }}

{{/* Takes the same list. Earlier labels have priority. */}}
{{- define "tenure.labels" }}
{{- $labels := dict }}
{{- range append (rest .) (first .).Values.commonLabels }}{{ $labels = merge $labels (. | default dict) }}{{ end }}
{{- with $labels }}
  labels: {{- toYaml . | nindent 4 }}
{{- end }}
{{- end }}

{{- define "tenure.storageKind" -}}
{{ if .Values.database.existingSecret }}database{{ else }}nodes{{ end }}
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

{{/* The name of a node's pod before this resolves in all namespaces. */}}
{{- define "tenure.nodeDomain" -}}
{{ include "tenure.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "tenure.peers" -}}
{{- $name := include "tenure.name" . }}
{{- range $index := until (int .Values.replicas) }}
{{- if $index }},{{ end }}{{ add1 $index }}={{ $name }}-{{ add1 $index }}.{{ $name }}-peers:7521
{{- end }}
{{- end }}
