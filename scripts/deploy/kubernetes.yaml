# Three nodes on Kubernetes. Set the image and the sizes, then:
#
#   kubectl apply -f scripts/deploy/kubernetes.yaml
#   kubectl exec idb-0 -- idb cluster init --nodes idb-0.idb:7400,idb-1.idb:7400,idb-2.idb:7400
#
# Until the second command the pods run and are not ready. It may be repeated.
# Clients in the cluster connect to idb-client:7400, or to idb-client:7402 with HTTP.

# The names of the pods. Nodes find each other before they are ready, and have to.
apiVersion: v1
kind: Service
metadata:
  name: idb
  labels: {app: idb}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: idb}
  ports:
    - {name: client, port: 7400}
    - {name: peer, port: 7401}
    - {name: http, port: 7402}
---
# Where clients connect first: any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: idb-client
  labels: {app: idb}
spec:
  selector: {app: idb}
  ports:
    - {name: client, port: 7400}
    - {name: http, port: 7402}
---
# Drains and upgrades of machines stop one node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: idb
  labels: {app: idb}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: idb}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: idb
  labels: {app: idb}
spec:
  replicas: 3
  serviceName: idb
  # All at once: no node is ready before the cluster is formed of all of them,
  # and after a loss of power none is ready before a majority runs.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {app: idb}
  template:
    metadata:
      labels: {app: idb}
    spec:
      terminationGracePeriodSeconds: 40
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: idb}
      containers:
        - name: idb
          image: idb:latest # scripts/deploy/Dockerfile
          args:
            - node
            - --id=$(POD)
            - --data=/data/idb
            - --client-addr=:7400
            - --peer-addr=:7401
            - --http-addr=:7402
            - --advertise-client-addr=$(POD).idb.$(NAMESPACE).svc:7400
            - --advertise-peer-addr=$(POD).idb.$(NAMESPACE).svc:7401
            - --advertise-http-addr=$(POD).idb.$(NAMESPACE).svc:7402
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          ports:
            - {name: client, containerPort: 7400}
            - {name: peer, containerPort: 7401}
            - {name: http, containerPort: 7402}
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
          # The node fits its caches and Go's memory into the limit.
          resources:
            requests: {cpu: "1", memory: 2Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
