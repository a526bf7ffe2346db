# Three nodes in Kubernetes: the output of deploy/chart for its example three-nodes.yaml.
# Change the image and the host name, and create the Secret first, as docs/guides/kubernetes.md shows.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pier
  labels:
    app.kubernetes.io/instance: pier
    app.kubernetes.io/name: pier
    app.kubernetes.io/version: v1.0.0-rc.1
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: pier
      app.kubernetes.io/instance: "pier"
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: pier
  labels:
    app.kubernetes.io/instance: pier
    app.kubernetes.io/name: pier
    app.kubernetes.io/version: v1.0.0-rc.1
data:
  pier.yaml: |
    admin-password-file: /secret/admin-password
    admin-user: admin
    hostnames:
    - registry.example.org
    - pier
    - pier.default.svc
    log-format: json
    tls: auto
---
apiVersion: v1
kind: Service
metadata:
  name: pier
  labels:
    app.kubernetes.io/instance: pier
    app.kubernetes.io/name: pier
    app.kubernetes.io/version: v1.0.0-rc.1
spec:
  type: "ClusterIP"
  selector:
    app.kubernetes.io/name: pier
    app.kubernetes.io/instance: "pier"
  ports:
    - name: registry
      port: 5000
      targetPort: registry
---
apiVersion: v1
kind: Service
metadata:
  name: pier-nodes
  labels:
    app.kubernetes.io/instance: pier
    app.kubernetes.io/name: pier
    app.kubernetes.io/version: v1.0.0-rc.1
spec:
  clusterIP: None
  # The nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: pier
    app.kubernetes.io/instance: "pier"
  ports: [{name: cluster, port: 7000}, {name: gossip, port: 7000, protocol: UDP}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pier
  labels:
    app.kubernetes.io/instance: pier
    app.kubernetes.io/name: pier
    app.kubernetes.io/version: v1.0.0-rc.1
spec:
  serviceName: pier-nodes
  replicas: 3
  # The first node can't become ready alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: pier
      app.kubernetes.io/instance: "pier"
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: pier
        app.kubernetes.io/name: pier
      annotations:
        checksum/settings: d4e8f64ce0e26940b51db4f81fcf94fc45234173248131acb869b0fa3c42cfce
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 330
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: pier
                  app.kubernetes.io/instance: "pier"
      containers:
        - name: pier
          image: "pier:latest"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          resources: {"requests":{"cpu":"100m","memory":"256Mi"}}
          args: ["serve","--config","/etc/pier/pier.yaml"]
          env:
            - {name: PIER_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: PIER_CLUSTER_ADVERTISE, value: "$(PIER_NAME).pier-nodes:7000"}
            # Only the first three pods are named, so that scaling restarts none.
            - {name: PIER_JOIN, value: "pier-0.pier-nodes:7000,pier-1.pier-nodes:7000,pier-2.pier-nodes:7000"}
            - {name: PIER_BOOTSTRAP_EXPECT, value: "3"}
            # Many storage classes open a volume's root to all users, so the data gets a directory of its own.
            - {name: PIER_DATA_DIR, value: /data/pier}
            - {name: PIER_INITIAL_SECRET_FILE, value: /secret/cluster.secret}
            - {name: PIER_METRICS_LISTEN, value: "0.0.0.0:9500"}
            - {name: PIER_OPEN, value: "false"}
          ports:
            - {name: registry, containerPort: 5000}
            - {name: metrics, containerPort: 9500}
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 43200 # A repair in maintenance mode may take a day.
          # A rollout or a drain goes on only when this node has caught up. The probe must also notice within
          # shutdown-delay that the node is leaving.
          readinessProbe:
            httpGet: {path: "/readyz?for=restart", port: metrics}
            periodSeconds: 1
            failureThreshold: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 30
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: settings, mountPath: /etc/pier, readOnly: true}
            - {name: secret, mountPath: /secret, readOnly: true}
      volumes:
        - {name: settings, configMap: {name: pier}}
        - {name: secret, secret: {secretName: "pier", defaultMode: 288}}
  volumeClaimTemplates:
    # Without the version and the kind, Argo CD's server-side apply stays out of sync (argo-cd issue 11143).
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: "100Gi"}}
