# An empty volume for node 1, and a pod in which to fill it. Set the image first: see docs/operate/kubernetes.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-tenure-1
  labels: { app.kubernetes.io/name: tenure }
spec:
  accessModes: [ReadWriteOnce]
  # Use the size and the storageClassName of the other nodes.
  resources:
    requests: { storage: 10Gi }
---
apiVersion: v1
kind: Pod
metadata:
  name: tenure-restore
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    fsGroup: 65532
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: restore
      image: registry.example.org/tenure:0.8.0
      # The image has no `sleep`. An empty server that no client can reach keeps the pod running.
      args: [serve, "--listen=127.0.0.1:7420", --data=/idle/log]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: idle, mountPath: /idle }
        - { name: data, mountPath: /data }
        - { name: backup, mountPath: /backup, readOnly: true }
  volumes:
    - { name: idle, emptyDir: {} }
    - { name: data, persistentVolumeClaim: { claimName: data-tenure-1 } }
    - { name: backup, persistentVolumeClaim: { claimName: tenure-backup } }
