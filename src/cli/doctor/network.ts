/** Checks TCP settings, MPTCP, RDMA devices, iproute2, and iperf3, which the benchmarks compare against. */
import { formatBytes } from '../../util/units.ts';
import { type Finding, missingFinding, okFinding, warningFinding } from './finding.ts';
import type { DoctorHost } from './host.ts';

const IPV4_SYSCTL_DIRECTORY = '/proc/sys/net/ipv4';
const INFINIBAND_SYSFS_DIRECTORY = '/sys/class/infiniband';
/**
 * The TCP congestion control algorithms that dwcp uses: cubic in a datacenter, bbr on lossy links.
 */
const CONGESTION_CONTROLS = ['cubic', 'bbr'] as const;
/** Roughly the bandwidth-delay product of one stream at 10 Gbit/s with a 3 ms round trip. */
const RECOMMENDED_TCP_BUFFER_BYTES = 4 * 2 ** 20;

export function probeNetwork(host: DoctorHost): readonly Finding[] {
  return [
    probeCongestionControl(host),
    probeTcpBuffer(host, 'tcp_wmem', 'send'),
    probeTcpBuffer(host, 'tcp_rmem', 'receive'),
    probeMptcp(host),
    probeRdma(host),
    probeIproute(host),
    probeIperf(host),
  ];
}

/** A user other than root can set only the allowed algorithms, even when more are loaded. */
function probeCongestionControl(host: DoctorHost): Finding {
  const name = 'congestion control';
  const available = splitWords(
    host.readText(`${IPV4_SYSCTL_DIRECTORY}/tcp_available_congestion_control`),
  );
  const allowed = splitWords(
    host.readText(`${IPV4_SYSCTL_DIRECTORY}/tcp_allowed_congestion_control`),
  );
  const current = host.readText(`${IPV4_SYSCTL_DIRECTORY}/tcp_congestion_control`) ?? 'unknown';
  const value = `${available.join(' ')} (default ${current})`;
  const absent = CONGESTION_CONTROLS.filter((each) => !available.includes(each));
  if (absent.length > 0) {
    const modprobeCommand = absent.map((each) => `modprobe tcp_${each}`).join(' && ');
    return warningFinding(name, `${value}: no ${absent.join(', ')}`, modprobeCommand);
  }
  const rootOnlyAlgorithms = CONGESTION_CONTROLS.filter((each) => !allowed.includes(each));
  if (host.isRoot || rootOnlyAlgorithms.length === 0) return okFinding(name, value);
  const all = [...new Set([...allowed, ...CONGESTION_CONTROLS])].join(' ');
  return warningFinding(
    name,
    `${value}: only root may set ${rootOnlyAlgorithms.join(', ')}`,
    `sysctl -w net.ipv4.tcp_allowed_congestion_control="${all}"`,
  );
}

/** Checks the upper limit of the kernel's TCP buffer autotuning. */
function probeTcpBuffer(
  host: DoctorHost,
  sysctlName: 'tcp_wmem' | 'tcp_rmem',
  what: string,
): Finding {
  const name = `${what} buffer`;
  const [minBytes = '4096', defaultBytes = '131072', maxBytes = '0'] = splitWords(
    host.readText(`${IPV4_SYSCTL_DIRECTORY}/${sysctlName}`),
  );
  const value = `net.ipv4.${sysctlName} up to ${formatBytes(Number(maxBytes))}`;
  return Number(maxBytes) >= RECOMMENDED_TCP_BUFFER_BYTES
    ? okFinding(name, value)
    : warningFinding(
        name,
        `${value}: slow on long links`,
        `sysctl -w net.ipv4.${sysctlName}="${minBytes} ${defaultBytes} ${RECOMMENDED_TCP_BUFFER_BYTES}"`,
      );
}

/**
 * dwcp does not need MPTCP, since a link already has many streams. This check is only of interest
 * on hosts with two networks.
 */
function probeMptcp(host: DoctorHost): Finding {
  const enabled = host.readText('/proc/sys/net/mptcp/enabled');
  if (enabled === '1') return okFinding('MPTCP', 'enabled');
  return enabled === '0'
    ? warningFinding('MPTCP', 'switched off; plain TCP is used', 'sysctl -w net.mptcp.enabled=1')
    : missingFinding(
        'MPTCP',
        'this kernel has none; plain TCP is used',
        'Boot a kernel with CONFIG_MPTCP=y.',
      );
}

function probeRdma(host: DoctorHost): Finding {
  const name = 'RDMA devices';
  const devices = host.listDirectory(INFINIBAND_SYSFS_DIRECTORY);
  const { ports, why } = host.rdmaPorts();
  const installCommand = extractInstallCommand(why);
  if (devices.length > 0) {
    const state = (device: string) =>
      host.readText(`${INFINIBAND_SYSFS_DIRECTORY}/${device}/ports/1/state`);
    const states = devices.map((device) => `${device} ${state(device) ?? 'port 1 unreadable'}`);
    if (ports.length === 0) {
      const value = `${states.join(', ')}, but ${why}; TCP is used`;
      return warningFinding(
        name,
        value,
        installCommand ?? 'apt-get install -y rdma-core ibverbs-providers',
      );
    }
    const addresses = ports.flatMap((port) => port.addresses);
    if (addresses.length > 0)
      return okFinding(name, `${states.join(', ')} at ${addresses.join(', ')}`);
    const value = `${states.join(', ')}, without an address; TCP is used`;
    return warningFinding(name, value, 'ip address add ADDRESS/PREFIX dev INTERFACE');
  }
  if (installCommand !== null)
    return missingFinding(name, `optional, and there is none; TCP is used. ${why}`, installCommand);
  const hasModules = host.listDirectory(`/lib/modules/${host.kernelRelease}`).length > 0;
  return missingFinding(
    name,
    'optional, and there is none; TCP is used',
    hasModules
      ? 'apt-get install rdma-core && modprobe rdma_rxe && rdma link add rxe0 type rxe netdev eth0'
      : 'This kernel has no modules to load; boot one that has CONFIG_INFINIBAND.',
  );
}

/** Extracts the install command that the addon's error message contains, if any. */
function extractInstallCommand(why: string): string | null {
  return /apt-get install [^:,]*/.exec(why)?.[0] ?? null;
}

function probeIproute(host: DoctorHost): Finding {
  const canListLinks = (command: string): boolean =>
    [command, `/usr/sbin/${command}`].some(
      (path) => host.run({ command: path, args: ['-j', 'link', 'show'] }).succeeded,
    );
  const absent = ['ip', 'bridge'].filter((command) => !canListLinks(command));
  if (absent.length === 0) return okFinding('iproute2', 'ip and bridge work');
  const value = `no working ${absent.join(' or ')}; VMs with taps can neither start nor migrate`;
  return missingFinding('iproute2', value, 'apt-get install -y iproute2');
}

function probeIperf(host: DoctorHost): Finding {
  const { succeeded, stdout } = host.run({ command: 'iperf3', args: ['--version'] });
  return succeeded
    ? okFinding('iperf3', stdout.split('\n')[0] ?? stdout)
    : missingFinding(
        'iperf3',
        'optional, and not installed; only benchmarks need it',
        'apt-get install -y iperf3',
      );
}

function splitWords(text: string | null): readonly string[] {
  return text === null ? [] : text.split(/\s+/);
}
