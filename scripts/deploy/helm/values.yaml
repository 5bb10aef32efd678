# How many nodes there are. To have fewer later, run idb cluster remove first.
nodes: 3

image: idb:latest # scripts/deploy/Dockerfile
imagePullSecrets: []

# Runs a job that initializes the cluster during the installation. Without it: idb cluster init.
init: true

# Settings of every node (docs/configuration.md), for example zone or slow-query.
settings: {}

# The port for MongoDB's clients, 27017.
mongo: false

# The name of a secret with ca.pem, and for each pod a certificate and its key, such as
# idb-0.pem and idb-0.key (idb cert cluster idb-0 idb-1 idb-2 --client admin makes them,
# and admin.pem and admin.key, with which the cluster is formed).
tls: ""

# What scheduled backups need on every node (idb backup schedule).
backup:
  # The name of a secret with AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and
  # optionally AWS_REGION, for a destination s3://BUCKET/FOLDER.
  credentialsSecret: ""
  # The name of a secret with backup.key (idb backup key), for encrypted backups.
  keySecret: ""
  # The name of a ReadWriteMany claim that is mounted at /backup, for a destination in a folder.
  volumeClaim: ""

encryption:
  # The name of a secret with master.key, which encrypts the data of every node (docs/encryption.md).
  keySecret: ""

ask:
  # The name of a secret with ask.key, the API key for the setting ask-url.
  keySecret: ""

# The names of further secrets whose keys become environment variables of every node.
envSecrets: []
# Further volumes of every node, such as the program of encryption-key-command, or the CA certificate of an
# identity provider. The entries are those of a pod's volumes and of a container's volumeMounts.
extraVolumes: []
extraVolumeMounts: []

# The node fits its caches and Go's memory into the limit.
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 2Gi}

storage:
  size: 20Gi
  class: "" # empty: the default one

nodeSelector: {}
tolerations: []
