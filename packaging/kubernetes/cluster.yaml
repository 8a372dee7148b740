# Three nodes with a volume each. Set the image and create the secrets first: see docs/operate/kubernetes.md.
# Generated from the chart by packaging/manifests.sh.
---
# Nodes and servers over a database would grant the same locks. A pod starts only if its kind is the key here.
apiVersion: v1
kind: ConfigMap
metadata:
  name: tenure-storage-kind
immutable: true
data:
  nodes: "true"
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
apiVersion: v1
kind: Service
metadata:
  name: tenure
  labels:
    app.kubernetes.io/name: tenure
spec:
  selector: { app.kubernetes.io/name: tenure }
  ports:
    - { name: https, port: 7420, targetPort: https }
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
  updateStrategy:
    type: RollingUpdate
    # A pod that is deleted during an update returns with the new settings.
    rollingUpdate: { partition: 0 }
  # Also makes the controller repeat a refused step of an update, this long after a pod has become ready.
  minReadySeconds: 10
  serviceName: tenure-peers
  selector:
    matchLabels: { app.kubernetes.io/name: tenure }
  template:
    metadata:
      labels:
        app.kubernetes.io/name: tenure
    spec:
      automountServiceAccountToken: false
      # Otherwise each service named tenure-… would set TENURE_… variables.
      enableServiceLinks: false
      # 5 s of preStop, up to 30 s in which holders can renew, and time to close connections.
      terminationGracePeriodSeconds: 60
      # Commands of `kubectl exec` reach the server of their own pod, ready or not, by the name in its certificate.
      hostAliases:
        - { ip: 127.0.0.1, hostnames: [tenure] }
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchExpressions:
              - key: pod-template-hash
                operator: Exists
              matchLabels:
                app.kubernetes.io/name: tenure
            topologyKey: kubernetes.io/os
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: tenure }
      containers:
        - name: tenure
          image: registry.example.org/tenure:0.8.0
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
            - name: IS_INSTALLED_STORAGE_KIND
              valueFrom:
                configMapKeyRef: { name: tenure-storage-kind, key: nodes }
            - name: TENURE_NODE_ID
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
            # For `kubectl exec`. The file must have the certificate of the issuer.
            - { name: TENURE_CA, value: /secrets/tls/tls.crt }
            - { name: TENURE_URL, value: "https://tenure:7420" }
            - { name: TENURE_API_KEY_FILE, value: /secrets/tenure/api-key }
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
            requests:
              cpu: 250m
              memory: 256Mi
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
