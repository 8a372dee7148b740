# Three nodes with a volume each. Set the image and create the secrets first: see docs/install.md.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tenure
spec:
  # Another number does not change the members of the cluster.
  replicas: 3
  # The number of a pod is its node ID.
  ordinals: { start: 1 }
  # A node is not ready without the others.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  serviceName: tenure-peers
  selector:
    matchLabels: { app.kubernetes.io/name: tenure }
  template:
    metadata:
      labels: { app.kubernetes.io/name: tenure }
    spec:
      automountServiceAccountToken: false
      # Otherwise each service named tenure-… would set TENURE_… variables.
      enableServiceLinks: false
      # 5 s of preStop, up to 30 s in which holders can renew, and time to close connections.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: tenure }
      containers:
        - name: tenure
          image: registry.example.org/tenure:0.1.0
          args:
            - serve
            - --listen=0.0.0.0:7420
            - --tls-cert=/secrets/tls/tls.crt
            - --tls-key=/secrets/tls/tls.key
            - --api-key-file=/secrets/tenure/api-key
            - --data=/data/log
            - --peer-listen=0.0.0.0:7521
            - --peers=1=tenure-1.tenure-peers:7521,2=tenure-2.tenure-peers:7521,3=tenure-3.tenure-peers:7521
            - --peer-secret-file=/secrets/tenure/peer-secret
          env:
            - name: TENURE_NODE_ID
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
          ports:
            - { name: https, containerPort: 7420 }
            - { name: peers, containerPort: 7521 }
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
          resources:
            requests: { cpu: 250m, memory: 256Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: secrets, mountPath: /secrets/tenure, readOnly: true }
            - { name: tls, mountPath: /secrets/tls, readOnly: true }
            - { name: data, mountPath: /data }
      volumes:
        - name: secrets
          secret: { secretName: tenure }
        - name: tls
          secret: { secretName: tenure-tls }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
---
apiVersion: v1
kind: Service
metadata:
  name: tenure-peers
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: tenure }
  ports:
    - { name: peers, port: 7521, targetPort: peers }
---
apiVersion: v1
kind: Service
metadata:
  name: tenure
spec:
  selector: { app.kubernetes.io/name: tenure }
  ports:
    - { name: https, port: 7420, targetPort: https }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tenure
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: tenure }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tenure
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: tenure }
  ingress:
    - ports: [{ port: 7420 }]
    - ports: [{ port: 7521 }]
      from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: tenure }
