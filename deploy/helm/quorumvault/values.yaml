# Required: the image that deploy/image/build.sh made, in your registry, with a tag or digest.
image: ""
imagePullSecrets: []

# Set false for a release that runs only the backup service or the probe.
node:
  enabled: true
# Required for a node: its id, and the content of cluster.json (--set-file), which gives its seat and ports.
nodeId: 0
clusterFile: ""
# Required for a node: further sections of node.toml (docs/reference/configuration.md), with at least one [[tenants]].
# 'site unpack' writes them. Give a new tenant a name, max_auth_age_s and guesses_per_sign_in (docs/apps/tokens.md).
config: ""
# Files beside node.toml by name, such as the tenants' public keys. They are not kept secret.
files: {}

# Run the pod without the node: to provision its token, restore it, or repair its files.
maintenance: false
# Show such a pod as not ready. Helm's --wait then fails in maintenance, and a rollback would start the node.
probeInMaintenance: false

# Names of existing Secrets.
secrets:
  tls: quorumvault-tls # the files of tlsFiles
  pin: quorumvault-pin # pin, and pin.new while you change it
  provision: quorumvault-provision # package, and so-pin for SoftHSM; mounted only for maintenance
# Keys of the Secret `tls`, or absolute paths. For cert-manager, set cert to tls.crt and key to tls.key, put
# ca.pem into `files`, and set ca to /etc/quorumvault/config/ca.pem (docs/operate/external-ca.md).
tlsFiles:
  ca: ca.pem
  cert: cert.pem
  key: key.pem

# For a hardware HSM, add its PKCS#11 library to the image, and provision without --init-token.
hsm:
  module: /usr/lib/softhsm/libsofthsm2.so
  tokenLabel: "" # default: seat-N. It can change only in maintenance
  # Required to install a node: false for a hardware HSM, or true for a test, which gives the token a volume.
  # A site that was installed without this value has SoftHSM, and keeps it in an upgrade.
  softhsm: null

persistence:
  size: 20Gi # to raise it, see docs/operate/kubernetes.md
  storageClass: ""

# Listen on IPv6 too, and give the Services an address of each family that the cluster has.
ipv6: false
# All four listeners, for the other sites and operators. Keep it in a private network.
# Both Services send traffic to the pod even while it is not ready.
service:
  type: ClusterIP
  annotations: {}
  loadBalancerSourceRanges: []
  loadBalancerClass: ""
  externalTrafficPolicy: ""
# Only the client listener, for apps.
clientService:
  enabled: false
  type: LoadBalancer
  annotations: {}
  loadBalancerSourceRanges: []
  loadBalancerClass: ""
  externalTrafficPolicy: ""
# Closes the two ports without authentication, 9090 of the node and 9091 of the probe, to all but `opsFrom`.
networkPolicy:
  enabled: false
  # Peers of a NetworkPolicy: Prometheus, the operators, and the other nodes, whose consoles read this port.
  opsFrom: []

# Refuses to evict a ready pod, because no site can see whether the others are up.
podDisruptionBudget:
  enabled: true
# For the probe, and for a site's own dashboards. The alerts need five fixed targets (docs/operate/kubernetes.md).
serviceMonitor:
  enabled: false
  labels: {}

# Processes of the node (docs/operate/tuning.md). Request a core for each.
workers: 1
resources:
  requests: {cpu: "1", memory: 512Mi}
  limits: {memory: 1Gi}
affinity: {}
# For example for the client of a network HSM.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# The backup service (docs/operate/backups.md). Run it outside the five sites, which must not write to its storage.
backup:
  enabled: false
  url: "" # required: a storage URL, or a folder in one of its extraVolumes
  options: [] # further options of `cluster backup`
  secret: quorumvault-operator # ca.pem, and the operator's connection.json, cert.pem and key.pem
  storageSecret: "" # its keys are the files for --storage-option KEY=@FILE
  knownHosts: "" # an SFTP server's lines for a known_hosts file; required if the login has a password
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
# The probe (docs/operate/monitor.md). Each node's `config` needs its tenant.
probe:
  enabled: false
  options: [] # further options of `probe`
  secret: quorumvault-probe # ca.pem, connection.json and probe.key
  signInSecret: "" # scripts and secrets for --token-command, mounted at /etc/quorumvault/sign-in
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}

# The remaining values apply to every pod of the release.
podAnnotations: {}
podLabels: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
# No pod uses the Kubernetes API, but an account may be its identity at a cloud's HSM or storage.
serviceAccount:
  create: false
  name: "" # default: the release's name with `create`, and otherwise the namespace's default account
  annotations: {}
# Any user but root works. Where the cluster assigns the ids, as OpenShift does, set each of the three to null.
podSecurityContext:
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
