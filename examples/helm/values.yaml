# The chart's values and their defaults. `anchor.pyz help kubernetes` covers scaling, upgrades and
# repairs.

# Members, 1 to 9. Three tolerate one failure and five tolerate two; an even number adds nothing
# without a witness.
replicas: 3

# A tiebreaker that stores no data. With it, two members tolerate one failure and four tolerate two.
# In `--set`, write `\,` between several hosts. No pod can start while `volume` is unavailable, so
# prefer a location. To move a witness, upgrade with the new values, and run `witness set LOCATION`.
witness:
  location: ""               # s3://BUCKET/KEY, or https://HOST:PORT/KEY in another anchor cluster
  secret: ""                 # a Secret with the AWS_* variables for S3, or with the other cluster's `token`
  caSecret: ""               # a Secret whose ca.crt verifies that server
  volume: {}                 # instead of a location: a shared volume, such as {nfs: {server: HOST, path: PATH}}

image:
  repository: anchor         # the name from `docker build -t anchor examples/docker`
  tag: latest                # use a version tag, or `helm upgrade` restarts nothing
  pullPolicy: IfNotPresent
imagePullSecrets: []         # [{name: NAME}]; image.pullSecrets is added to these

# Objects are named after the release. Set these only at the install: a new name gets new volumes.
nameOverride: ""             # names them RELEASE-NAME
fullnameOverride: ""         # names them NAME

# For `condition: anchor.enabled` in a chart that depends on this one. The values below `global` are
# ignored.
enabled: true

# Node flags without the dashes (`anchor.pyz help flags`), such as {quota-bytes: 2GiB}. A change
# causes a rolling restart.
settings: {}

# Automatically replace a member that lost its volume, as soon as that cannot lose data.
replaceLost: true

# Required. `true` enables TLS and requires a token or a client certificate. With `false`, whoever
# reaches the client port has full access. To change it for a running release, see `help kubernetes`.
# secure: true

# The chart issues the certificates unless you set one of these sources. The source cannot be changed
# later.
certificates:
  secret: ""                 # a Secret with the files of `anchor.pyz secure new`; see `help kubernetes`
  issuer: {}                 # a cert-manager issuer, such as {kind: ClusterIssuer, name: NAME}
  tlsSecret: ""              # any Secret with tls.crt, tls.key and ca.crt
  adminSecret: ""            # with issuer or tlsSecret: your own admin.token and admin.hash; required for Argo CD
  rotationStep: 0            # 1, 2 and 3 in turn replace the chart's own CA; see `help reference-kubernetes`

# The cluster's DNS domain, for the fully qualified names in the certificates.
clusterDomain: cluster.local

volume:
  size: 8Gi                  # enough for 2 GiB of data; cannot be changed through the chart later
  storageClass: ""           # the cluster's default
  accessModes: [ReadWriteOnce]

# If a ResourceQuota demands a CPU limit, set a generous one.
resources:
  requests: {cpu: 250m, memory: 256Mi}
  limits: {memory: 2Gi}      # no CPU limit: a throttled leader loses its leadership

# For each container of a job. A restore uses `resources` instead. In a ResourceQuota, leave enough
# for the jobs, and for one more member during the trial of a restore.
jobResources:
  requests: {cpu: 100m, memory: 128Mi}
  limits: {cpu: 1, memory: 1Gi}

# Spreading over hosts and zones: ScheduleAnyway prefers it, DoNotSchedule requires it.
spread: {hosts: ScheduleAnyway, zones: ScheduleAnyway}

# These apply to all pods, including those of jobs. Set a field to null to remove its default. On a
# platform that assigns user IDs, such as OpenShift, do so for runAsUser, runAsGroup and fsGroup.
#
# A service mesh's classic sidecar keeps a job from finishing, so every upgrade fails. Use native
# sidecars, or exclude pods with the label `app.kubernetes.io/component: job` from the injection.
#
# A required podAntiAffinity that selects a job's pod can leave no host for the job. Add
# `app.kubernetes.io/component: member` to the rule's selector, in an upgrade with `--no-hooks`.
podLabels: {}
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
nodeSelector: {}
tolerations: []
affinity: {}                 # podAntiAffinity applies only to the members
priorityClassName: ""

# Other pod spec fields, such as {serviceAccountName: NAME}, except containers and volumes. The fields
# of pod.securityContext override those of podSecurityContext. A job uses the service account before
# the rest of an upgrade or of Argo CD's first sync, so create the account separately, or as a Helm
# hook with a negative weight.
pod: {}

# Only members can reach the peer port. `clients` restricts the client port; [] allows every source.
networkPolicy: {enabled: true, clients: []}

# For the Prometheus Operator: a ServiceMonitor, alert rules and a Grafana dashboard.
monitoring:
  enabled: false
  labels: {}                 # labels that the operator selects, such as {release: prometheus}

# What the nodes need for their own backups, which these settings enable:
# {backup-to: s3://BUCKET/PREFIX, backup-continuous: true, backup-recipient: [age1...]}
backupLocation:
  secret: ""                 # a Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and other AWS_* variables
  caSecret: ""               # a Secret whose ca.crt verifies a private S3 server
  volume: {}                 # for {backup-to: /backups}: a shared volume, such as {persistentVolumeClaim: {claimName: NAME}}

# Scheduled backups, made by a CronJob instead.
backup:
  schedule: ""               # such as "0 */6 * * *"; empty disables backups
  keep: 28
  size: 8Gi                  # size of the backup volume
  volume: {}                 # an existing volume instead, such as {persistentVolumeClaim: {claimName: NAME}}
  then: {}                   # a container that uploads the file: {image: TOOL, args: [put, $(BACKUP)]}
