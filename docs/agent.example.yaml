# Every key of an agent's configuration. reference/configuration.md explains them, and which are required.
id: host-a

listen: 10.0.0.1:7000
bulkPort: 7001
advertise: null
advertiseBulkPort: null

peers:
  - { id: host-b, address: 10.0.0.2:7000 }
  - { id: host-c, address: 10.0.0.3:7000 }

# From here on the values are the defaults, except for dataDir, identity and admin.operators.
# Null leaves a key of fencing, shutdown or migrations to the cluster's setting: see "dwcp config get".
group:
  voters: []
  join: false
  electionMs: 1000
  consensus: raft
  trust: all
  quarantineAt: 0

dataDir: /var/lib/dwcp

labels: {}

memoryOvercommit: 1

placement:
  memoryBytes: 0
  cpus: 0
  uplinkBytesPerSec: 0
  reserve: false

fencing:
  command: []
  afterMs: null
  timeoutMs: null
  shutdownMs: null
  hosts: {}
  monitorMs: null

shutdown:
  vms: null
  timeoutMs: null

# "dwcp keys issue host-a" writes the first three files, and "dwcp keys init" writes crl.pem.
identity:
  certFile: /etc/dwcp/host-a.pem
  keyFile: /etc/dwcp/host-a.key.pem
  caFile: /etc/dwcp/ca.pem
  crlFile: /etc/dwcp/crl.pem
  revokedFile: null
  renew: null

admin:
  listen: 127.0.0.1:7002
  operators: [operator]

metrics:
  listen: 127.0.0.1:7003
  hosts: []

page:
  actions: []

traces:
  endpoint: null

flagsFile: null

guardSocket: /run/dwcp-guard/socket

link:
  transport: auto
  requireTransport: false
  mode: auto
  modeRules:
    nearMs: 10
    farMs: 50
    wideBytesPerSec: 1Gbit/s
    hysteresis: 0.2
    confidence: 0.7
    samples: 10
    minStayMs: 60000
    coolDownMs: 30000
    maxPerMinute: 2
  encryption: on
  cipher: aes-128-gcm
  streams: auto
  threads: auto
  chunkBytes: auto
  windowBytes: 32MiB
  congestionControl: auto
  maxBandwidth: 0

migrations:
  concurrent: null
  resumeGraceMs: null
  throttlePercentMax: null
  allowPostcopy: null
  directUnderKvm: true
  diskReferences: true
  sharePages: true
  maxCpuPercent: 0
  maxBandwidth: null
  network: null

qemu:
  binary: qemu-system-x86_64
  args: []
  env: {}
  allow:
    users: null
    groups: null
    directories: [/run, /var/log, /var/tmp, /tmp]
    paths: null

libvirt:
  socket: /run/libvirt/libvirt-sock
  # Domains that migrate to this host get shared RAM, for the direct path. With null, only if that costs them no huge pages.
  sharedRam: null
  # What a domain from another host may use, besides libvirt's own directories.
  allow:
    paths: []
    servers: []
    subnets: []
    trustedFiles: []
    features: []
    unchecked: []

network:
  allow: ['*']
  hook: []

cache: null

log:
  level: info
  format: auto
