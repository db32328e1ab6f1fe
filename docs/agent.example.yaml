# One host agent. Start it with: dwcp agent --config agent.yaml
# Any key can be overridden by a variable: link.streams is DWCP_LINK_STREAMS, identity.certFile is
# DWCP_IDENTITY_CERT_FILE. Paths are relative to this file, but those under `cache` to the working directory.
# Keys and certificates come from
# `dwcp keys init` and `dwcp keys issue host-a`.
id: host-a

# Where the other agents reach this one (mutual TLS). Port 0 lets the kernel choose.
listen: 10.0.0.1:7000
# Where memory arrives, on the same address; 0 lets the kernel choose. Fix it where a firewall stands between.
bulkPort: 7001

peers:
  - { id: host-b, address: 10.0.0.2:7000 }
  - { id: host-c, address: 10.0.0.3:7000 }

# The hosts that found the group, whose majority decides who runs which VM: the same list on each of them. None named
# means this host and all its peers. Peers without this host: it joins their group. `dwcp group` changes it later.
group:
  voters: []
  # True on a host that comes later: it founds nothing, and waits for: dwcp host join ADDRESS
  join: false
  # A host that hears nothing of its leader for so long, up to twice it, in milliseconds, stands itself: 50 to 60000. More
  # where hosts are kept waiting for longer, such as emulated ones; the same on each of them.
  electionMs: 150
  # How voters agree at first: raft where every host can be believed; pbft, with four voters or more, where one may lie.
  consensus: raft
  # With none this host changes its group to pbft as soon as it can, and consents to no way back.
  trust: all
  # No VM is moved to a convicted host, nor to one with so many fresh suspicions. 0: no quarantine.
  quarantineAt: 0

# Guests and migrations are recorded here; it must survive a restart and belong to one agent.
dataDir: /var/lib/dwcp/host-a

# What VMs may ask of their host with "dwcp vm set --require" and "--spread", such as { site: ams, rack: r1 }.
labels: {}

# What plans may use of this host (docs/placement.md); 0 is no limit.
placement:
  # Memory and virtual CPUs of all guests together.
  memoryBytes: 0
  cpus: 0
  # What all links of this host carry together, such as 10Gbit/s. Plans share nine tenths of that.
  uplinkBytesPerSec: 0
  # Keep room on other hosts for the VMs of this host, in case this host fails.
  reserve: false

# Restarts the defined VMs of a dead host once this command has powered that host off (docs/placement.md).
fencing:
  # Such as [/etc/dwcp/power-off, "@HOST@"]. Empty: nothing restarts by itself.
  command: []
  # A host whose agent is away for so long is fenced, even if its guests run.
  afterMs: 120000
  timeoutMs: 60000

identity:
  certFile: /etc/dwcp/host-a.cert.pem
  keyFile: /etc/dwcp/host-a.key.pem
  caFile: /etc/dwcp/ca.cert.pem
  # On SIGHUP all files named here are read again, the two below also whenever they change: new connections use them,
  # running ones go on, and the links of a peer that is revoked now end. What is wrong with them is logged, and what
  # was read before stays in use.
  #
  # The authority's signed list of revoked certificates, from "dwcp keys revoke" and "dwcp keys crl". It names a day
  # until which it is good: from then on new connections are refused, so give the nodes a newer one before it.
  crlFile: /etc/dwcp/crl.pem
  # Whom this host refuses besides: one node id or certificate serial number per line; the file may be empty.
  # Without these two keys nobody is revoked.
  revokedFile: /etc/dwcp/revoked

# gRPC with mutual TLS, for the command line. Only the agent's own certificate and those named here may use it.
admin:
  listen: 127.0.0.1:7002
  operators: [operator]

# Plain HTTP: /metrics for Prometheus, /health, and a web page that shows moves, VMs, links and the group.
metrics:
  listen: 127.0.0.1:7003
  # Names under which this address is reached, besides itself and localhost. The page answers under no other, so that a
  # foreign web site cannot read it through a browser; once a name stands here, /metrics and /health do neither.
  hosts: []

page:
  # What operators may do from the web page: any of move, cancel, evacuate. See monitoring.md.
  actions: []

traces:
  # An OpenTelemetry collector that takes OTLP over HTTP, such as http://127.0.0.1:4318. Null sends nothing.
  endpoint: null

# Rules for feature flags, read again within a second of a change: see rollout.md. Null leaves every flag on.
flagsFile: null

link:
  # What carries memory: auto takes RDMA where both hosts have a device, rdma asks for it and tells where it does not come
  # about, tcp does without. requireTransport, with rdma: refuse instead of falling back to TCP.
  transport: auto
  requireTransport: false
  # What kind of way leads to the peers: datacenter, hybrid or internet. It tunes what is auto below, and time-outs.
  # auto follows what is measured; "dwcp mode" pins a single link, and is kept over restarts.
  mode: auto
  # How auto judges: below nearMs and at wideBytesPerSec or more is a datacenter, above farMs or below the rate the
  # internet. A threshold must be passed by the share hysteresis; of the newest samples, confidence must agree.
  # A mode lasts minStayMs; nothing changes for coolDownMs after a change; maxPerMinute is never passed.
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
  # Of guests' memory under way: on, or off where the network to all peers is trusted that say nothing of their
  # own (peers[].trustedNetwork: true or false). It is on when either side of a link wants it; the mode has no say.
  encryption: on
  # aes-128-gcm or aes-256-gcm; the longer of both sides' keys is taken.
  cipher: aes-128-gcm
  # TCP streams per peer, 1 to 512, or auto: one more for as long as that pays.
  streams: auto
  # Memory per chunk: whole pages of 4KiB from 16KiB to 16MiB, or auto (1MiB in a datacenter, less on longer ways).
  chunkBytes: auto
  # Sent and not yet acknowledged, per peer: 1MiB to 4GiB. Long fat ways need bandwidth times round trip.
  windowBytes: 32MiB
  # auto (cubic in a datacenter, bbr elsewhere), cubic, reno or bbr. "dwcp status" says what the kernel gave.
  congestionControl: auto
  # Bytes per second per peer, for all migrations together; 0 is unlimited. 1Gbit/s works too.
  maxBandwidth: 0

migrations:
  # At the same time, coming and going together, 1 to 64; more wait for their turn.
  concurrent: 4
  # How long a move from here waits for a broken link while its guest runs, in milliseconds; 0 gives up at
  # once. Of a guest that stands still the downtime it may have is the limit.
  resumeGraceMs: 300000
  # QEMU guests that do not converge may run at their destination before their memory came. LOSING EITHER
  # HOST THEN LOSES THE GUEST. "dwcp migrate --allow-postcopy" says so for one move.
  allowPostcopy: false
  # VMs under KVM take the direct path (shared RAM). With false they use QEMU's migration stream, and VMs that dwcp
  # starts keep private memory.
  directUnderKvm: true
  # Of one core, for what this agent sends: 0 is unlimited, 50 is half a core, 200 are two.
  maxCpuPercent: 0
  # Bytes per second of a migration that names no limit; 0 is unlimited. "dwcp limit" changes it live.
  maxBandwidth: 0

# Runs QEMU guests. `args` go before all others (such as -L paths), `env` over the agent's own.
qemu:
  binary: qemu-system-x86_64
  args: []
  env: {}

# Keeps page contents on disk: what this host has seen is not sent to it again. The secret is the same on every
# host of a tenant ("openssl rand -hex 32 > FILE; chmod 600 FILE") and never leaves it. The pages are memory of guests,
# readable by root alone and not encrypted: put them on an encrypted disk where that matters.
# Null is none; else, all three of:
#   dir: /var/lib/dwcp/cache
#   maxBytes: 4GiB
#   secretFile: /etc/dwcp/content.secret
cache: null

log:
  # trace, debug, info, warn, error or fatal
  level: info
