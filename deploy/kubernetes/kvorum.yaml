# Three nodes, which need the secret kvorum-tls with ca.crt, tls.crt, tls.key and revoked.pem: kubectl apply --namespace NAMESPACE --filename kvorum.yaml
# Made by render.sh from the chart in ../helm/kvorum. docs/operations/kubernetes.md explains it.
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kvorum
  labels:
    app.kubernetes.io/name: kvorum
    app.kubernetes.io/instance: kvorum
    app.kubernetes.io/version: "0.10.0"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: kvorum
      app.kubernetes.io/instance: kvorum
  policyTypes: [Ingress]
  ingress:
    # Nodes among themselves: nobody else talks to them as a node.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: kvorum
              app.kubernetes.io/instance: kvorum
      ports:
        - port: client
        - port: peer
    - ports:
        - port: client
    - ports:
        - port: probes

---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kvorum
  labels:
    app.kubernetes.io/name: kvorum
    app.kubernetes.io/instance: kvorum
    app.kubernetes.io/version: "0.10.0"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: kvorum
      app.kubernetes.io/instance: kvorum

---
apiVersion: v1
kind: ConfigMap
metadata:
  name: kvorum
  labels:
    app.kubernetes.io/name: kvorum
    app.kubernetes.io/instance: kvorum
    app.kubernetes.io/version: "0.10.0"
data:
  kvorum.json: "{}"
---
# Which pods may join the running cluster, and through whom, if their volume is empty. A pod that neither founded the cluster nor stands here does not start.
apiVersion: v1
kind: ConfigMap
metadata:
  name: kvorum-join
  labels:
    app.kubernetes.io/name: kvorum
    app.kubernetes.io/instance: kvorum
    app.kubernetes.io/version: "0.10.0"
data: {}

---
# For clients: pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: kvorum
  labels:
    app.kubernetes.io/name: kvorum
    app.kubernetes.io/instance: kvorum
    app.kubernetes.io/version: "0.10.0"
spec:
  type: ClusterIP
  ports:
    - name: client
      port: 7400
      targetPort: client
  selector:
    app.kubernetes.io/name: kvorum
    app.kubernetes.io/instance: kvorum
---
# Gives each pod a name. Nodes have to find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: kvorum-peers
  labels:
    app.kubernetes.io/name: kvorum
    app.kubernetes.io/instance: kvorum
    app.kubernetes.io/version: "0.10.0"
    app.kubernetes.io/component: peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: client
      port: 7400
      targetPort: client
    - name: peer
      port: 7401
      targetPort: peer
    - name: probes
      port: 7402
      targetPort: probes
  selector:
    app.kubernetes.io/name: kvorum
    app.kubernetes.io/instance: kvorum

---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvorum
  labels:
    app.kubernetes.io/name: kvorum
    app.kubernetes.io/instance: kvorum
    app.kubernetes.io/version: "0.10.0"
  annotations:
    kvorum/pod: "3009e089470f00b6"
spec:
  replicas: 3
  serviceName: kvorum-peers
  # Pods wait for each other at bootstrap and after an outage, so starting them one by one would hang.
  podManagementPolicy: Parallel
  # Pods are replaced one at a time, the next when the last one is ready.
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: 5
  selector:
    matchLabels:
      app.kubernetes.io/name: kvorum
      app.kubernetes.io/instance: kvorum
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kvorum
        app.kubernetes.io/instance: kvorum
      annotations:
        kvorum/settings: "44136fa355b3678a"
    spec:
      automountServiceAccountToken: false
      # The variables of service links begin with KVORUM_, as those of settings do.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: kvorum
                    app.kubernetes.io/instance: kvorum
      containers:
        - name: kvorum
          image: "kvorum:0.10.0"
          imagePullPolicy: IfNotPresent
          args: [serve]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: KVORUM_DATA
              value: /var/lib/kvorum/node
            - name: KVORUM_CONFIG
              value: /etc/kvorum/settings/kvorum.json
            # Both count only while the data directory is empty: after that the node knows who it is.
            - name: KVORUM_CLUSTER
              value: 1=kvorum-0.kvorum-peers.$(POD_NAMESPACE).svc:7401/kvorum-0.kvorum-peers.$(POD_NAMESPACE).svc:7400,2=kvorum-1.kvorum-peers.$(POD_NAMESPACE).svc:7401/kvorum-1.kvorum-peers.$(POD_NAMESPACE).svc:7400,3=kvorum-2.kvorum-peers.$(POD_NAMESPACE).svc:7401/kvorum-2.kvorum-peers.$(POD_NAMESPACE).svc:7400
            - name: KVORUM_JOIN_FILE
              value: /etc/kvorum/join/$(POD_NAME)
            - name: KVORUM_SERVER_CLIENT_LISTEN
              value: "0.0.0.0:7400"
            - name: KVORUM_SERVER_PEER_LISTEN
              value: "0.0.0.0:7401"
            - name: KVORUM_PROBES_LISTEN
              value: "0.0.0.0:7402"
            - name: KVORUM_SERVER_CLIENT_ADVERTISE
              value: $(POD_NAME).kvorum-peers.$(POD_NAMESPACE).svc:7400
            - name: KVORUM_SERVER_PEER_ADVERTISE
              value: $(POD_NAME).kvorum-peers.$(POD_NAMESPACE).svc:7401
            - name: KVORUM_PROBES_DRAIN_MS
              value: "5000"
            # For `kubectl exec POD -- kvorum status`.
            - name: KVORUM_ENDPOINTS
              value: $(POD_NAME).kvorum-peers.$(POD_NAMESPACE).svc:7400
            - name: KVORUM_TLS_CERT_FILE
              value: /etc/kvorum/tls/tls.crt
            - name: KVORUM_TLS_KEY_FILE
              value: /etc/kvorum/tls/tls.key
            - name: KVORUM_TLS_TRUSTED_CA_FILE
              value: /etc/kvorum/tls/ca.crt
            - name: KVORUM_TLS_CLIENT_CERT_AUTH
              value: "yes"
            - name: KVORUM_PEER_TLS_CERT_FILE
              value: /etc/kvorum/peer-tls/tls.crt
            - name: KVORUM_PEER_TLS_KEY_FILE
              value: /etc/kvorum/peer-tls/tls.key
            - name: KVORUM_PEER_TLS_TRUSTED_CA_FILE
              value: /etc/kvorum/peer-tls/ca.crt
            - name: KVORUM_CACERT
              value: /etc/kvorum/tls/ca.crt
            - name: KVORUM_CERT
              value: /etc/kvorum/tls/tls.crt
            - name: KVORUM_KEY
              value: /etc/kvorum/tls/tls.key
            - name: NODE_OPTIONS
              value: --max-semi-space-size=8
          ports:
            - name: client
              containerPort: 7400
            - name: peer
              containerPort: 7401
            - name: probes
              containerPort: 7402
          # A day: what is read, replayed or fetched is not read sooner by a restart.
          startupProbe:
            httpGet:
              path: /startupz
              port: probes
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 17280
          livenessProbe:
            httpGet:
              path: /livez
              port: probes
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: probes
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 2Gi
          volumeMounts:
            - name: data
              mountPath: /var/lib/kvorum
            - name: settings
              mountPath: /etc/kvorum/settings
            - name: join
              mountPath: /etc/kvorum/join
            - name: tmp
              mountPath: /tmp
            - name: tls
              mountPath: /etc/kvorum/tls
            - name: peer-tls
              mountPath: /etc/kvorum/peer-tls
      volumes:
        - name: settings
          configMap:
            name: kvorum
        - name: join
          configMap:
            name: kvorum-join
        - name: tmp
          emptyDir: {}
        - name: tls
          secret:
            secretName: kvorum-tls
            # Nodes reject private keys that everybody can read.
            defaultMode: 288 # 0440
        - name: peer-tls
          secret:
            secretName: kvorum-tls
            defaultMode: 288 # 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
