// The reference of the agent's configuration. Keys, defaults and ranges come from the schema, and
// a key without a description here is an error.
import assert from 'node:assert/strict';
import { parseAgentConfig } from '../../dist/src/agent/config.js';
import { leafPaths } from '../../dist/src/agent/config-document.js';
import { agentConfigSchema } from '../../dist/src/agent/config-schema.js';
import { formatSetting } from '../../dist/src/protocols/settings/format.js';
import { SETTINGS } from '../../dist/src/protocols/settings/table.js';
import { PARSE_OPTIONS } from '../../dist/src/util/input/validate.js';

const MINIMAL = `id: host-a
listen: 10.0.0.1:7000
dataDir: /var/lib/dwcp
identity:
  certFile: /etc/dwcp/host-a.pem
  keyFile: /etc/dwcp/host-a.key.pem
  caFile: /etc/dwcp/ca.pem`;

const INTRODUCTION = `The agent reads one YAML file; [agent.example.yaml](../agent.example.yaml) has every key. Only these are required:

\`\`\`yaml
${MINIMAL}
\`\`\`

Environment variables override the file: \`identity.certFile\` is \`DWCP_IDENTITY_CERT_FILE\`. Paths in \`dataDir\`, \`identity\` and
\`flagsFile\` are relative to the file, and those in \`cache\` to the working directory. Keys that end in \`Ms\` are milliseconds.
A limit of 0 means unlimited. Defaults and ranges are in parentheses.`;

const SETTINGS_INTRODUCTION = `[\`dwcp config set\`](../how-to/cluster.md#change-a-setting) changes these for the whole cluster, without a restart.
The same key in a host's file overrides the setting on that host.`;

const SECTIONS = {
  Host: {
    id: "This host's name, which must match its certificate.",
    listen: 'Address for control connections from other hosts. Port 0 picks a free port.',
    bulkPort:
      'Port for migration data, on the same address. 0 picks a free port; set one behind a firewall.',
    advertise:
      'HOST or HOST:PORT at which the other hosts reach `listen`, as behind NAT. Null is `listen` itself.',
    advertiseBulkPort:
      'The port at that address that leads to `bulkPort`. Null is the same number.',
    dataDir: 'Durable state of this agent. It must survive reboots and must not be shared.',
    'qemu.binary': 'The QEMU to start.',
    'qemu.args': 'Arguments placed before those of each VM, such as `-L` paths.',
    'qemu.env': 'Extra environment variables for QEMU.',
    'qemu.allow.users':
      'The only users that arriving and defined VMs may run as, such as `root`. Null allows all.',
    'qemu.allow.groups': "The only groups that they may have besides their user's own.",
    'qemu.allow.directories': "Where a VM's missing directories and its pid file may be created.",
    'qemu.allow.paths':
      'The only files and directories that they may name, besides firmware. `/` allows all, and so does null on a new host that was configured by hand.',
    'libvirt.socket': 'The socket of the libvirtd whose domains this host manages.',
    'libvirt.sharedRam':
      'Domains that migrate to this host get [shared RAM](../how-to/shared-ram.md). With null they do only if that costs them no huge pages.',
    'libvirt.allow.paths':
      "Files, devices and directories that [another host's domain](../how-to/libvirt-allow-list.md) may use, besides libvirt's own.",
    'libvirt.allow.servers': 'The servers of its network disks. A final `*` matches any ending.',
    'libvirt.allow.subnets': 'The subnets in which its routed taps may have addresses and routes.',
    'libvirt.allow.features': 'The risky kinds of device that such a domain may have.',
    'libvirt.allow.trustedFiles':
      "Files of this host that configure such a domain, such as Ceph's.",
    'libvirt.allow.unchecked':
      'Elements of its XML that pass unchecked, such as `devices/filesystem`. Other hosts are then root here.',
    'network.allow':
      'Bridges, macvtap parents and prepared taps that defined and incoming VMs may use. A final `*` matches any ending.',
    'network.hook':
      'Connects [what dwcp cannot](../how-to/networks.md#the-hook), such as `[/etc/dwcp/network-hook]`.',
    'log.level': '`trace`, `debug`, `info`, `warn`, `error` or `fatal`. The log goes to stderr.',
    'log.format':
      '`text` for sentences, which have priorities in the journal, or `json`. `auto` is JSON unless stderr is a terminal. `init` and `join` write `text`.',
  },
  Certificates: {
    'identity.certFile': '`HOST.pem` from `dwcp keys issue`. SIGHUP reloads all `identity` files.',
    'identity.keyFile': '`HOST.key.pem`.',
    'identity.caFile': '`ca.pem`.',
    'identity.crlFile':
      "The CA's `crl.pem`, reloaded when it changes. Once it expires, new connections are refused.",
    'identity.renew':
      "Fetch fresh certificates and CRLs from the host that has the CA's key. An expired CRL then stays in force. `dwcp init` and `dwcp join` set it.",
    'identity.revokedFile':
      'More host names or serial numbers to refuse, one per line, reloaded when it changes.',
  },
  Cluster: {
    peers:
      'The other initial hosts, each `{ id, address }`. An optional `trustedNetwork: true` or `false` overrides `link.encryption` for that peer.',
    'group.voters':
      'The initial voters, the same on every host. Empty means this host and all `peers`. A host that is not listed joins their cluster.',
    'group.join': 'Wait for `dwcp host join` instead of bootstrapping a cluster.',
    'group.electionMs':
      'Election timeout, randomized up to twice this. Use the same value on every host.',
    'group.consensus': 'The initial protocol: `raft`, or `pbft` with four or more voters.',
    'group.trust': 'With `none`, this host asks for PBFT and never consents to a return to Raft.',
    'group.quarantineAt':
      'Migrate no VM to a convicted host, or to one with this suspicion score. 0 turns quarantine off.',
  },
  'Placement and failover': {
    labels: 'Labels for placement rules, such as `{ site: ams, rack: r1 }`.',
    memoryOvercommit:
      'How many times its memory this host may promise to VMs. If they use more than it has, the kernel swaps or kills one.',
    'placement.memoryBytes': 'Total VM memory that plans may place here.',
    'placement.cpus': 'Total virtual CPUs that plans may place here.',
    'placement.uplinkBytesPerSec':
      'Capacity of all links of this host together. Plans use 90 % of it.',
    'placement.reserve': "Keep failover capacity for this host's VMs on other hosts.",
    'fencing.command':
      'Powers off a dead host, such as `[/etc/dwcp/power-off, "@HOST@"]`. Without it or `fencing.hosts`, only protected VMs fail over.',
    'fencing.hosts':
      'The fence agent of each host, with its options. For these hosts it replaces the command.',
  },
  Migrations: {
    'migrations.directUnderKvm':
      "KVM VMs use the direct path (shared RAM). With `false` they use QEMU's migration stream, and are started with private memory.",
    'migrations.diskReferences':
      "On a slow link, the destination may [read memory pages from the VM's disks](../how-to/disks.md#memory-that-is-also-on-a-disk). `false` on either host turns that off.",
    'migrations.sharePages':
      'VMs that migrate to one host in a row [send their equal pages only once](../how-to/maintenance.md#vms-share-their-pages). `false` on either host turns that off.',
    'migrations.maxCpuPercent': 'CPU limit for sending; 100 is one core.',
    cache:
      'Keeps pages on disk so that they are not sent here again: `{ dir, maxBytes, secretFile }`. The pages are VM memory, **unencrypted**. Use one secret on all hosts of a tenant: `openssl rand -hex 32`, mode 600.',
    guardSocket: 'Where [the guard](../internals/guard.md) of protected VMs listens.',
    flagsFile:
      'Rules for [feature flags](../how-to/rollout.md), reloaded when it changes. Without it every flag is on.',
  },
  Links: {
    'link.encryption': '`off` sends VM memory unencrypted, if both hosts agree.',
    'link.cipher': '`aes-128-gcm` or `aes-256-gcm`. The stronger choice of the two hosts wins.',
    'link.maxBandwidth': 'Limit per peer, for all migrations together.',
    'link.transport': '`tcp`, `rdma`, or `auto` for RDMA when both hosts have it.',
    'link.requireTransport': 'With `rdma`, fail instead of falling back to TCP.',
    'link.streams': 'TCP streams per peer. `auto` adds streams while throughput improves.',
    'link.threads':
      'The most threads that send and receive memory, for all peers together. As many again may compress it. `auto` is one per core up to 4, and half the cores up to 16.',
    'link.chunkBytes': 'Memory per chunk, a multiple of 4KiB.',
    'link.windowBytes':
      'Unacknowledged bytes per peer. Needs at least bandwidth times round-trip time.',
    'link.congestionControl':
      '`cubic`, `reno`, `bbr`, or `auto`: cubic in a datacenter and bbr elsewhere.',
    'link.mode':
      '`datacenter`, `hybrid` or `internet` tunes timeouts and the `auto` settings. `auto` chooses by the rules below.',
    'link.modeRules.nearMs': 'Round-trip time below which a link is `datacenter`.',
    'link.modeRules.farMs': 'Round-trip time above which it is `internet`.',
    'link.modeRules.wideBytesPerSec': 'Throughput below which it is `internet`.',
    'link.modeRules.hysteresis': 'Fraction by which a threshold must be crossed.',
    'link.modeRules.confidence': 'Fraction of samples that must agree.',
    'link.modeRules.samples': 'Recent samples considered.',
    'link.modeRules.minStayMs': 'Minimum time in a mode.',
    'link.modeRules.coolDownMs': 'Pause after a change.',
    'link.modeRules.maxPerMinute': 'Limit on changes.',
  },
  'Administration and monitoring': {
    'admin.listen': 'Address for the `dwcp` command, with mutual TLS.',
    'admin.operators': "Certificate names that may administer this agent, besides the host's own.",
    'metrics.listen': 'Plain HTTP address of `/metrics`, `/health` and the web UI.',
    'metrics.hosts':
      'Host names that the web UI accepts, besides its address and `localhost`. Once set, it also applies to `/metrics` and `/health`.',
    'page.actions': 'What the web UI may do: any of `move`, `cancel` and `evacuate`.',
    'traces.endpoint':
      'An OpenTelemetry collector (OTLP over HTTP), such as `http://127.0.0.1:4318`.',
  },
};

/** Returns the paragraphs of the page. */
export function configurationPage() {
  const overridable = Object.keys(SETTINGS).filter((key) => SETTINGS[key].hostOption !== null);
  const described = [...Object.values(SECTIONS).flatMap(Object.keys), ...overridable];
  const known = leafPaths(agentConfigSchema).map((path) => path.join('.'));
  assert.deepEqual(
    described.sort(),
    known.sort(),
    'SECTIONS and the settings describe exactly the keys of the schema',
  );
  const defaults = parseAgentConfig(MINIMAL, {}, 'the minimal example');
  const describe = ([key, description]) => {
    const notes = [defaultOf(key, defaults), rangeOf(key)].filter((note) => note !== null);
    return `- \`${key}\`${notes.length === 0 ? '' : ` (${notes.join('; ')})`}: ${description}`;
  };
  return [
    '# Configuration',
    INTRODUCTION,
    ...Object.entries(SECTIONS).flatMap(([heading, keys]) => [
      `## ${heading}`,
      Object.entries(keys).map(describe).join('\n'),
    ]),
    '## Settings of the cluster',
    SETTINGS_INTRODUCTION,
    Object.entries(SETTINGS).map(describeSetting).join('\n'),
  ];
}

function describeSetting([key, { schema, floor, default: value, help, hostOption }]) {
  const range = rangeIn(schema.safeParse(-1, PARSE_OPTIONS).error.issues[0].message);
  const least =
    floor && `set ${floor.allowsZero ? '0, or ' : ''}at least ${formatSetting(key, floor.value)}`;
  const notes = [`\`${value}\``, range, least, hostOption === null && 'no host may override it'];
  return `- \`${key}\` (${notes.filter(Boolean).join('; ')}): ${help}`;
}

/** Null for a required key, and for one that is empty by default. */
function defaultOf(key, defaults) {
  const path = key.split('.');
  if (['id', 'listen', 'dataDir', 'identity'].includes(path[0])) return null;
  const value = path.reduce((level, name) => level[name], defaults);
  if (value?.port !== undefined) return `\`${value.host}:${value.port}\``;
  return value === undefined || typeof value === 'object' ? null : `\`${value}\``;
}

/** The schema states the range of a key when it refuses a value. */
function rangeOf(key) {
  const wrong = key.split('.').reduceRight((value, name) => ({ [name]: value }), -1);
  const { issues } = agentConfigSchema.safeParse(wrong, PARSE_OPTIONS).error;
  const { message = '' } = issues.find(({ path }) => path.join('.') === key) ?? {};
  return /listen|Port/.test(key) ? null : rangeIn(message);
}

function rangeIn(message) {
  const range = /from (\d[\w.]*) to (\d[\w.]*)/.exec(message);
  return range === null ? null : `${range[1]}–${range[2]}`;
}
