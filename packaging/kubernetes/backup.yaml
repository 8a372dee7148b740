# A backup each night. Set the image and create the secret first: see docs/operate/kubernetes.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: tenure-backup
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 10Gi }
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: tenure-backup
spec:
  schedule: &schedule "0 3 * * *"
  timeZone: &zone UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            fsGroup: 65532
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: backup
              image: registry.example.org/tenure:0.8.0
              # Each start writes a backup or fails. The wait outlasts the lock of a pod that was killed.
              command: [tenure, once, tenure-backup, --schedule, *schedule, --time-zone, *zone]
              args: [--rerun, --wait=15m, --conflict-exit-code=1, --, tenure, cluster, backup, --overwrite, /backup/tenure.backup]
              env:
                - { name: TENURE_URL, value: "https://tenure:7420" }
                - { name: TENURE_CA, value: /tls/ca.crt }
                - { name: TENURE_API_KEY_FILE, value: /key/api-key }
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              volumeMounts:
                - { name: backup, mountPath: /backup }
                - { name: key, mountPath: /key }
                - { name: tls, mountPath: /tls }
          volumes:
            - { name: backup, persistentVolumeClaim: { claimName: tenure-backup } }
            - { name: key, secret: { secretName: tenure-backup } }
            # With cert-manager, the key is ca.crt.
            - { name: tls, secret: { secretName: tenure-tls, items: [{ key: tls.crt, path: ca.crt }] } }
