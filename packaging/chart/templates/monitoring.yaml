{{- $name := include "tenure.name" . }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  {{ include "tenure.metadata" (list . .Values.serviceMonitor.labels) }}
spec:
  selector:
    matchLabels: { {{ include "tenure.label" . }} }
  endpoints:
    - port: https
      scheme: https
      authorization:
        credentials: { name: {{ .Values.serviceMonitor.existingSecret | default (print $name "-metrics") }}, key: api-key }
      tlsConfig:
        serverName: {{ include "tenure.serverName" . }}
        ca:
          secret: { name: {{ include "tenure.tlsSecret" . }}, key: {{ .Values.tls.caKey }} }
{{- end }}
{{- if .Values.alerts.enabled }}
{{- /* Each metric gets the labels of this release, so that two releases do not report each other's faults. */}}
{{- $own := printf "job=%q,namespace=%q" $name .Release.Namespace }}
{{- $alerts := .Files.Get "alerts.yml" | fromYaml }}
{{- range $alerts.groups }}
{{- range .rules }}
{{- $expression := .expr | replace `job="tenure"` $own }}
{{- $expression = regexReplaceAll `\btenure_\w+` $expression (printf "${0}{%s}" $own) | replace "}{" "," }}
{{- $_ := set . "expr" $expression }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  {{ include "tenure.metadata" (list . .Values.alerts.labels) }}
spec: {{- toYaml $alerts | nindent 2 }}
{{- end }}
