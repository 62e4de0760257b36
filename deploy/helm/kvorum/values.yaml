# docs/operations/kubernetes.md explains how a cluster is installed, upgraded, scaled and repaired with these values.
# Misspelt values and invalid combinations are rejected, except within `settings` and Kubernetes' own structures.
# As a subchart, it is switched by `condition: kvorum.enabled` in the parent's dependency.

image:
  # Where you have pushed what `docker build .` made.
  repository: kvorum
  # Default: the chart's appVersion.
  tag: ""
  # sha256:...; replaces the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Pods. `kubectl scale` takes this field over, and Helm 4 then needs --force-conflicts.
replicas: 3
# The first so many pods found the cluster. Never changes: further ones join it.
# To install with fewer than three replicas, set it to their number.
founders: 3
# Ordinals of initial pods that lost their volume and were removed from the cluster: they join as new members.
rejoin: []
# Lets an upgrade stop pods although others are down, so that the cluster loses its majority for a while.
allowOutage: false

# Settings of every node, as in a configuration file: { node: { historyHours: 24 } }
settings: {}
# Further environment variables of the nodes.
extraEnv: []
# Further volumes of the nodes, such as secrets with token keys or NATS credentials. Private keys need defaultMode: 0440.
extraVolumes: []
extraVolumeMounts: []

# Of nodes and backup. Any ids work; set all three to null where the platform assigns them, as OpenShift does.
podSecurityContext:
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001

# Where nodes listen; "[::]" where pods have addresses of IPv6 only.
listenHost: 0.0.0.0
# How long a pod that stops still takes clients, until all know that it leaves.
drainSeconds: 5
# More than draining, the hand-over of leadership and the last calls take.
terminationGracePeriodSeconds: 60

persistence:
  size: 10Gi
  # "": the default class.
  storageClass: ""

# A node sizes its caches from the memory limit, so the memory request defaults to that limit.
# With a lower request, Kubernetes may evict a node that uses what it was sized for.
resources:
  requests:
    cpu: 500m
  limits:
    memory: 2Gi

# Choose the protection: both secrets of `tls`, or `tls.peers` and `clientsLogIn`, or `insecure`.
tls:
  # Secrets with tls.crt, tls.key and ca.crt, as cert-manager makes them; "": no TLS.
  # With the CA of `kvorum certs init`, they also need its revoked.pem, or nodes do not start.
  # The certificate must be valid for servers and clients, and cover *.kvorum-peers.NAMESPACE.svc and kvorum.NAMESPACE.svc.
  # Nodes reload a renewed one, and a new revoked.pem.
  clients:
    secret: ""
    # yes: clients must show a certificate; optional; no.
    clientCertAuth: "yes"
  peers:
    secret: ""
# Clients use passwords or tokens instead of certificates. Nodes refuse other pods until `kvorum auth enable`.
clientsLogIn: false
# Trusts the network: whoever reaches a pod can act as a node, and needs no login until `kvorum auth enable`.
insecure: false

# Where rights are enforced: a secret with username and password of a user with the action `members`, for pods that join.
# Without backup.userSecret the backup logs in as this user, who then needs the action `backup` too.
joinAs:
  secret: ""

service:
  type: ClusterIP
  annotations: {}

# Keeps drains from evicting two pods at once.
podDisruptionBudget:
  enabled: true

networkPolicy:
  enabled: true
  # Who may connect as a client, as `from` of a NetworkPolicy; empty: everybody in the cluster.
  clients: []
  # Who may read metrics.
  metrics: []

metrics:
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}
  # The alerts of docs/operations/monitoring.md.
  prometheusRule:
    enabled: false
    labels: {}
    # Stands before each alert's runbook_url, which is a path in the manual: https://wiki.example.com/kvorum/
    runbookPrefix: ""

# A continuous backup: `kvorum backup start`.
# Its pod is ready while the backup is healthy, and is restarted after two minutes without a response.
backup:
  enabled: false
  # s3://BUCKET/PREFIX, or a directory below /backup, where `claim` is mounted.
  to: ""
  # Where rights are enforced: a secret with username and password of a user with the action `backup`; "": that of joinAs.
  userSecret: ""
  # The service account that may write to the bucket; "": that of the nodes.
  serviceAccountName: ""
  # A secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and what else the tools of AWS read from the environment.
  credentialsSecret: ""
  # A persistent volume claim for backups to a directory.
  claim: ""
  # A secret whose `key` encrypts the backup; "": it is not encrypted.
  encryptKeySecret: ""
  # Further options of `kvorum backup start`.
  extraArgs: []
  # As for the nodes, for example to mount the file of AWS_CA_BUNDLE.
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
    limits:
      memory: 1Gi

serviceAccountName: ""
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
# Default: pods prefer machines of their own.
affinity: {}
topologySpreadConstraints: []
priorityClassName: ""

nameOverride: ""
fullnameOverride: ""
