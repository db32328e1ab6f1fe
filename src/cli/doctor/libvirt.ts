/** Checks libvirt, and the settings that it needs in order to migrate through a relay. */

import { DEFAULT_CONFIG_FILE } from '../../agent/config-file.ts';
import { formatEndpoint, parseEndpoints } from '../../protocols/relay/endpoint.ts';
import { shell } from '../../util/shell.ts';
import { type Finding, missingFinding, okFinding, warningFinding } from './finding.ts';
import type { DoctorHost } from './host.ts';
import { libvirtDaemonUnit, probeDomains, QEMU_CONF } from './libvirt-domains.ts';
import { probeKernelDirtyTracking, probeSharedRam } from './shared-ram.ts';

const LIBVIRTD_CONF = '/etc/libvirt/libvirtd.conf';
/** libvirt's own defaults. */
const DEFAULT_MIGRATION_PORT_MIN = '49152';
const DEFAULT_MIGRATION_PORT_MAX = '49215';
const DEFAULT_KEEPALIVE_SECONDS = 5;
const DEFAULT_KEEPALIVE_COUNT = 5;

type ConfSettings = ReadonlyMap<string, string>;

export function probeLibvirt(host: DoctorHost, socket: string): readonly Finding[] {
  const relayArguments = relayCommandLines(host);
  const findings = [probeDaemon(host), ...probeDomains(host, socket)];
  const isRelayOnlyHost = relayArguments.length > 0 && host.readText(DEFAULT_CONFIG_FILE) === null;
  if (!isRelayOnlyHost) findings.push(...probeSharedRam(host), probeKernelDirtyTracking(host));
  // Only `virsh migrate` needs a relay, so a host without one lacks nothing.
  if (relayArguments.length === 0) return findings;
  findings.push(probeRelay(relayArguments));
  if (host.readText(QEMU_CONF) === null && host.access(QEMU_CONF) === 'denied') {
    return [
      ...findings,
      warningFinding(
        'qemu.conf',
        `${QEMU_CONF} is not readable by this user`,
        'sudo dwcp doctor --libvirt',
      ),
    ];
  }
  const qemuConf = readConfFile(host, QEMU_CONF);
  return [
    ...findings,
    probeMigrationAddress(qemuConf, relayArguments),
    probeTls(qemuConf),
    probeKeepalive(readConfFile(host, LIBVIRTD_CONF)),
  ];
}

function probeDaemon(host: DoctorHost): Finding {
  const virsh = host.run({ command: 'virsh', args: ['--version'] });
  if (!virsh.succeeded) {
    return missingFinding(
      'libvirt',
      'no virsh on this machine',
      'apt-get install libvirt-daemon-system libvirt-clients',
      true,
    );
  }
  const { succeeded, stderr } = host.run({
    command: 'virsh',
    args: ['--readonly', '-c', 'qemu:///system', 'uri'],
  });
  if (succeeded) return okFinding('libvirt', `${virsh.stdout.trim()} answers`);
  const why = stderr.trim().split('\n').at(-1) || 'no answer';
  return missingFinding('libvirt', why, shell`systemctl restart ${libvirtDaemonUnit(host)}`, true);
}

function probeRelay(args: readonly string[]): Finding {
  const list = (option: string): string => optionValuesOf(args, option).join(' ') || 'nothing';
  return okFinding('relay', `forwards ${list('--forward')}; accepts ${list('--accept')}`);
}

function probeMigrationAddress(qemuConf: ConfSettings, relayArguments: readonly string[]): Finding {
  const name = 'migration address';
  const [migrationHost = '', address = ''] = [
    qemuConf.get('migration_host'),
    qemuConf.get('migration_address'),
  ];
  if (!migrationHost.startsWith('127.') || !address.startsWith('127.')) {
    return warningFinding(
      name,
      'a migration to this host uses the relay only with --migrateuri and --listen-address',
      `Set migration_host and migration_address in ${QEMU_CONF} to an address such as 127.0.1.2.`,
    );
  }
  const range = `${address}:${qemuConf.get('migration_port_min') ?? DEFAULT_MIGRATION_PORT_MIN}-${qemuConf.get('migration_port_max') ?? DEFAULT_MIGRATION_PORT_MAX}`;
  const accepted = new Set(
    optionValuesOf(relayArguments, '--accept')
      .flatMap((text) => parseEndpoints(text) ?? [])
      .map(formatEndpoint),
  );
  return parseEndpoints(range)?.every((endpoint) => accepted.has(formatEndpoint(endpoint)))
    ? okFinding(name, `sources connect to ${migrationHost}, and the relay accepts ${range}`)
    : missingFinding(
        name,
        `QEMUs listen on ${range}, which no relay accepts`,
        `dwcp relay ... --accept ${range}`,
        true,
      );
}

function probeTls(qemuConf: ConfSettings): Finding {
  return qemuConf.get('migrate_tls_force') === '1'
    ? warningFinding(
        'migration tls',
        'forced: the relay can neither compress nor skip known pages',
        `Set migrate_tls_force = 0 in ${QEMU_CONF} if all migrations use the relay, which encrypts.`,
      )
    : okFinding('migration tls', 'not forced; the relay encrypts');
}

function probeKeepalive(daemonConf: ConfSettings): Finding {
  const seconds = Number(daemonConf.get('keepalive_interval') ?? DEFAULT_KEEPALIVE_SECONDS);
  if (seconds <= 0) return okFinding('keepalive', 'off: libvirtd survives a network outage');
  const count = Number(daemonConf.get('keepalive_count') ?? DEFAULT_KEEPALIVE_COUNT);
  return warningFinding(
    'keepalive',
    `libvirtd drops its own connection after an outage of ${seconds * (count + 1)} s`,
    `Set keepalive_interval = -1 in ${LIBVIRTD_CONF}, and use virsh --keepalive-interval 0.`,
  );
}

function readConfFile(host: DoctorHost, path: string): ConfSettings {
  const settings = (host.readText(path) ?? '').matchAll(
    /^[ \t]*(\w+)[ \t]*=[ \t]*["']?([^"'#\s]*)/gm,
  );
  return new Map([...settings].map(([, key = '', value = '']) => [key, value]));
}

/**
 * The arguments of all relay processes on this host as one list, with `--option=value` split in
 * two.
 */
function relayCommandLines(host: DoctorHost): readonly string[] {
  return host
    .listDirectory('/proc')
    .filter((name) => /^\d+$/.test(name))
    .map((pid) => host.readText(`/proc/${pid}/cmdline`) ?? '')
    .filter((line) => /dwcp(?:\.js)?\0relay\0/.test(line))
    .flatMap((line) => line.replace(/(\0--[\w-]+)=/g, '$1\0').split('\0'));
}

function optionValuesOf(args: readonly string[], option: string): readonly string[] {
  return [...new Set(args.filter((_, index) => args[index - 1] === option))];
}
