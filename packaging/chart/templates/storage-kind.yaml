# Nodes and servers over a database would grant the same locks. A pod starts only if its kind is the key here.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tenure.name" . }}-storage-kind
  {{ include "tenure.metadata" (list .) }}
immutable: true
data:
  {{ include "tenure.storageKind" . }}: "true"
