{{- /*
Both are made once. Like the volumes, they outlast upgrades and `helm uninstall`.
A rendering that cannot see the cluster makes none, because they could replace those that clients use.
Only there does the lookup of a list return nothing, and not even an empty list.
*/}}
{{- $name := include "tenure.name" . }}
{{- if and .Values.existingSecret .Values.tls.existingSecret }}
{{- else if not (lookup "v1" "Secret" .Release.Namespace "") }}
# Create the secrets {{ include "tenure.secret" . }} and {{ include "tenure.tlsSecret" . }} yourself: see the manual's page on Kubernetes.
{{- else }}
{{- if not .Values.existingSecret }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "tenure.secret" . }}
  {{ include "tenure.metadata" (list .) }}
  annotations: { helm.sh/resource-policy: keep }
data:
  {{- with lookup "v1" "Secret" .Release.Namespace (include "tenure.secret" .) }}
  {{- toYaml .data | nindent 2 }}
  {{- else }}
  api-key: {{ randAlphaNum 48 | b64enc }}
  peer-secret: {{ randAlphaNum 64 | b64enc }}
  {{- end }}
{{- end }}
{{- if not .Values.tls.existingSecret }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ include "tenure.tlsSecret" . }}
  {{ include "tenure.metadata" (list .) }}
  annotations: { helm.sh/resource-policy: keep }
data:
  {{- with lookup "v1" "Secret" .Release.Namespace (include "tenure.tlsSecret" .) }}
  {{- toYaml .data | nindent 2 }}
  {{- else }}
  {{- $host := print $name "." .Release.Namespace }}
  {{- $names := list $name $host (print $host ".svc") (print $host ".svc.cluster.local") "localhost" }}
  {{- /* Also without Sentinels, which an upgrade can turn on. */}}
  {{- $names = append $names (print "*." (include "tenure.nodeDomain" .)) }}
  {{- $pair := genSelfSignedCert $name (list "127.0.0.1") (append $names (include "tenure.serverName" .) | uniq) 3650 }}
  tls.crt: {{ b64enc $pair.Cert }}
  tls.key: {{ b64enc $pair.Key }}
  {{- end }}
{{- end }}
{{- end }}
