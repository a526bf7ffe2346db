# Three nodes in Kubernetes, one cluster; clients inside use pier:5000. Make the secret that the nodes share before:
#
#   kubectl create secret generic pier --from-literal=cluster.secret="$(openssl rand -base64 32)"
#   kubectl apply -f kubernetes.yaml
#   kubectl exec pier-0 -- pier cluster status
#   kubectl exec -it pier-0 -- pier user add root    # the registry is closed until then; see PIER_TLS and PIER_OPEN below
#
# A node is ready when it serves clients, which the first one can't do alone: the pods start together, and find each other before they are ready.
apiVersion: v1
kind: Service
metadata: {name: pier}
spec:
  selector: {app: pier}
  ports: [{name: registry, port: 5000}]
---
apiVersion: v1
kind: Service
metadata: {name: pier-nodes}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: pier}
  ports: [{name: cluster, port: 7000}, {name: gossip, port: 7000, protocol: UDP}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: pier}
spec:
  serviceName: pier-nodes
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: pier}}
  template:
    metadata: {labels: {app: pier}}
    spec:
      securityContext: {runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {matchLabels: {app: pier}}
      containers:
        - name: pier
          image: pier # keep it on the machines or in another registry as well: Pier can't serve it before it runs
          imagePullPolicy: IfNotPresent # so that the pods start again without any registry
          env:
            - {name: PIER_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: PIER_CLUSTER_ADVERTISE, value: "$(PIER_NAME).pier-nodes:7000"}
            - {name: PIER_JOIN, value: "pier-0.pier-nodes:7000,pier-1.pier-nodes:7000,pier-2.pier-nodes:7000"}
            - {name: PIER_BOOTSTRAP_EXPECT, value: "3"}
            # Copied once, so that `pier cluster secret rotate` can replace it. After a rotation, update the Secret for new pods.
            - {name: PIER_INITIAL_SECRET_FILE, value: /secret/cluster.secret}
            - {name: PIER_OPEN, value: "false"} # "true" lets every pod push and delete until there is a user
            # For HTTPS, which logins need; clients get the cluster's CA from `kubectl exec pier-0 -- pier ca`.
            # - {name: PIER_TLS, value: auto}
            # - {name: PIER_HOSTNAMES, value: pier}
          readinessProbe: {exec: {command: [/pier, health]}, periodSeconds: 5, timeoutSeconds: 5}
          livenessProbe: {tcpSocket: {port: 5000}, failureThreshold: 30}
          volumeMounts: [{name: data, mountPath: /data}, {name: secret, mountPath: /secret, readOnly: true}]
      volumes: [{name: secret, secret: {secretName: pier}}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Gi}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: pier}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: pier}}
