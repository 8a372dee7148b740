{{- if not .Values.database.existingSecret }}
{{- $name := include "tenure.name" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{ include "tenure.metadata" (list .) }}
spec:
  # Another number does not change the members of the cluster.
  replicas: {{ .Values.replicas }}
  # The number of a pod is its node ID.
  ordinals: { start: 1 }
  # A node is not ready without the others.
  podManagementPolicy: Parallel
  updateStrategy:
    type: {{ .Values.updateStrategy }}
    {{- if eq .Values.updateStrategy "RollingUpdate" }}
    # A pod that is deleted during an update returns with the new settings.
    rollingUpdate: { partition: 0 }
    {{- end }}
  # Also makes the controller repeat a refused step of an update, this long after a pod has become ready.
  minReadySeconds: 10
  serviceName: {{ $name }}-peers
  selector:
    matchLabels: { {{ include "tenure.label" . }} }
  template: {{- include "tenure.pod" . | nindent 4 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  {{ include "tenure.metadata" (list .) }}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: { {{ include "tenure.label" . }} }
  ports:
    - { name: peers, port: 7521, targetPort: peers }
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  {{ include "tenure.metadata" (list .) }}
spec:
  podSelector:
    matchLabels: { {{ include "tenure.label" . }} }
  ingress:
    - ports: [{ port: 7420 }{{ if .Values.redis.enabled }}, { port: 7479 }{{ end }}]
    - ports: [{ port: 7521 }]
      from:
        - podSelector:
            matchLabels: { {{ include "tenure.label" . }} }
{{- end }}
{{- end }}
