{{- define "tenure.pod" -}}
{{- $isNode := not .Values.database.existingSecret }}
{{- $host := ternary "[::]" "0.0.0.0" (.Values.ipv6 | default false) }}
{{- $annotations := deepCopy .Values.podAnnotations }}
{{- with .Values.config }}{{ $_ := set $annotations "checksum/config" (sha256sum .) }}{{ end -}}
metadata:
  {{- include "tenure.labels" (list . (include "tenure.label" . | fromYaml) .Values.podLabels) }}
  {{- with $annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  automountServiceAccountToken: false
  # Otherwise each service named tenure-… would set TENURE_… variables.
  enableServiceLinks: false
  # 5 s of preStop, up to 30 s in which holders can renew, and time to close connections.
  terminationGracePeriodSeconds: 60
  # Commands of `kubectl exec` reach the server of their own pod, ready or not, by the name in its certificate.
  hostAliases:
    - { ip: 127.0.0.1, hostnames: [{{ include "tenure.serverName" . }}] }
  securityContext: {{- toYaml .Values.podSecurityContext | nindent 4 }}
  {{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "priorityClassName" "serviceAccountName" "tolerations" }}
  {{- if $value }}{{ dict $key $value | toYaml | nindent 2 }}{{ end }}
  {{- end }}
  affinity: {{- include "tenure.affinity" . | nindent 4 }}
  topologySpreadConstraints:
    {{- range .Values.spread.topologyKeys }}
    - topologyKey: {{ . }}
      maxSkew: 1
      whenUnsatisfiable: {{ $.Values.spread.whenUnsatisfiable }}
      labelSelector:
        matchLabels: { {{ include "tenure.label" $ }} }
    {{- end }}
  containers:
    - name: tenure
      image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
      args:
        - serve
        - --listen={{ $host }}:7420
        - --tls-cert=/secrets/tls/tls.crt
        - --tls-key=/secrets/tls/tls.key
        - --api-key-file=/secrets/tenure/api-key
        {{- if $isNode }}
        - --data=/data/log
        - --peer-listen={{ $host }}:7521
        {{- /* Not in a ConfigMap, which would change even if fewer replicas are refused. */}}
        - --peers={{ include "tenure.peers" . }}
        - --peer-secret-file=/secrets/tenure/peer-secret
        {{- end }}
        {{- if .Values.redis.enabled }}
        - --redis-listen={{ $host }}:7479
        {{- end }}
        {{- with .Values.redis.sentinel }}
        - {{ print "--redis-sentinel=" . | quote }}
        {{- if $isNode }}
        - --redis-advertise={{ include "tenure.name" $ }}-$(TENURE_NODE_ID).{{ include "tenure.nodeDomain" $ }}:7479
        {{- else }}
        {{- /* DNS does not have the names of a Deployment's pods. */}}
        - --redis-advertise=$(POD_IP):7479
        {{- end }}
        {{- end }}
      env:
        - name: IS_INSTALLED_STORAGE_KIND
          valueFrom:
            configMapKeyRef: { name: {{ include "tenure.name" . }}-storage-kind, key: {{ include "tenure.storageKind" . }} }
        {{- if $isNode }}
        - name: TENURE_NODE_ID
          valueFrom:
            fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
        {{- else }}
        - name: TENURE_STORE
          valueFrom:
            secretKeyRef: { name: {{ .Values.database.existingSecret }}, key: url }
        {{- if .Values.redis.sentinel }}
        - name: POD_IP
          valueFrom:
            fieldRef: { fieldPath: status.podIP }
        {{- end }}
        {{- end }}
        {{- with .Values.formatVersion }}
        - { name: TENURE_FORMAT_VERSION, value: {{ quote . }} }
        {{- end }}
        # For `kubectl exec`. The file must have the certificate of the issuer.
        - { name: TENURE_CA, value: /secrets/tls/{{ .Values.tls.caKey }} }
        - { name: TENURE_URL, value: "https://{{ include "tenure.serverName" . }}:7420" }
        - { name: TENURE_API_KEY_FILE, value: /secrets/tenure/api-key }
        {{- with .Values.extraEnv }}{{ toYaml . | nindent 8 }}{{ end }}
      ports:
        - { name: https, containerPort: 7420 }
        {{- if $isNode }}
        - { name: peers, containerPort: 7521 }
        {{- end }}
        {{- if .Values.redis.enabled }}
        - { name: redis, containerPort: 7479 }
        {{- end }}
      livenessProbe:
        httpGet: { scheme: HTTPS, port: https, path: /healthz }
        timeoutSeconds: 5
      readinessProbe:
        httpGet: { scheme: HTTPS, port: https, path: /readyz }
        periodSeconds: 2
        timeoutSeconds: 5
      lifecycle:
        # The service still sends new connections for a moment.
        preStop:
          sleep: { seconds: 5 }
      resources: {{- toYaml .Values.resources | nindent 8 }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: secrets, mountPath: /secrets/tenure, readOnly: true }
        - { name: tls, mountPath: /secrets/tls, readOnly: true }
        {{- if $isNode }}
        - { name: data, mountPath: /data }
        {{- end }}
        {{- if .Values.config }}
        - { name: config, mountPath: /etc/tenure, readOnly: true }
        {{- end }}
        {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 8 }}{{ end }}
  volumes:
    - name: secrets
      secret: { secretName: {{ include "tenure.secret" . }} }
    - name: tls
      secret: { secretName: {{ include "tenure.tlsSecret" . }} }
    {{- if .Values.config }}
    - name: config
      configMap: { name: {{ include "tenure.name" . }} }
    {{- end }}
    {{- with .Values.extraVolumes }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}

{{- define "tenure.affinity" }}
{{- $affinity := deepCopy (.Values.affinity | default dict) }}
{{- if not .Values.skipStorageAntiAffinity }}
{{- $key := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $rules := $affinity.podAntiAffinity | default dict }}
{{- $terms := append (get $rules $key | default list) (include "tenure.otherKind" . | fromYaml) }}
{{- $_ := set $affinity "podAntiAffinity" (set $rules $key $terms) }}
{{- end }}
{{- toYaml $affinity }}
{{- end }}

{{/*
The pods with the other kind of storage, on any machine. The ConfigMap of storage-kind.yaml does not cover those that outlast
it, or whose chart had none. Only the labels of their controllers tell them apart, and no Service can select by those.
*/}}
{{- define "tenure.otherKind" -}}
topologyKey: kubernetes.io/os
labelSelector:
  matchLabels: { {{ include "tenure.label" . }} }
  matchExpressions:
    - key: {{ if .Values.database.existingSecret }}statefulset.kubernetes.io/pod-name{{ else }}pod-template-hash{{ end }}
      operator: Exists
{{- end }}
