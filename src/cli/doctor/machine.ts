/** Checks the kernel, CPU, cipher, clock source, process limits and cgroup freezer. */
import { isKernelTooOld } from '../../hypervisors/vmm/direct/host-tracking.ts';
import { type Finding, missingFinding, okFinding, warningFinding } from './finding.ts';
import type { DoctorHost } from './host.ts';

/** CPU features that the native page routines use when available. Each has a slower fallback. */
const WANTED_CPU_FLAGS = ['sse4_2', 'avx2', 'pclmulqdq', 'aes', 'avx512vl', 'vpclmulqdq'] as const;
/** With all of these, OpenSSL 3.1 and newer run AES-GCM on AVX-512. */
const AVX512_GCM_CPU_FLAGS = ['avx512f', 'avx512dq', 'avx512bw', 'avx512vl', 'vaes', 'vpclmulqdq'];
/** Enough for 512 streams to each of a few peers, plus the descriptors that Node.js itself uses. */
const RECOMMENDED_OPEN_FILES_LIMIT = 4096;
/** Clock sources that are read in user space. The others cost a device access per reading. */
const FAST_CLOCK_SOURCES: ReadonlySet<string> = new Set([
  'tsc',
  'kvm-clock',
  'hyperv_clocksource_tsc_page',
]);
const CLOCK_SOURCE_DIRECTORY = '/sys/devices/system/clocksource/clocksource0';

export function probeMachine(host: DoctorHost): readonly Finding[] {
  return [
    probeNodeVersion(host),
    probeKernel(host),
    probeCores(host),
    probeCpuFlags(host),
    probeCipher(host),
    probeClock(host),
    probeOpenFilesLimit(host),
    probeCgroupFreezer(host),
  ];
}

function probeNodeVersion(host: DoctorHost): Finding {
  const major = Number(/^v?(\d+)/.exec(host.nodeVersion)?.[1]);
  return major >= 20
    ? okFinding('node', host.nodeVersion)
    : missingFinding('node', host.nodeVersion, 'Install Node.js 20 or newer.', true);
}

function probeKernel(host: DoctorHost): Finding {
  if (!isKernelTooOld(host.kernelRelease)) return okFinding('kernel', host.kernelRelease);
  const fix = 'Linux 6.7 or newer brings PAGEMAP_SCAN, the cheapest dirty tracking.';
  return warningFinding('kernel', host.kernelRelease, fix);
}

function probeCores(host: DoctorHost): Finding {
  return okFinding('cores', `${host.cpuModels.length} x ${host.cpuModels[0] ?? 'unknown'}`);
}

function cpuFlags(host: DoctorHost): ReadonlySet<string> {
  const line = /^flags\s*:\s*(.*)$/m.exec(host.readText('/proc/cpuinfo') ?? '')?.[1] ?? '';
  return new Set(line.split(' '));
}

function probeCpuFlags(host: DoctorHost): Finding {
  const flags = cpuFlags(host);
  const presentFlags = WANTED_CPU_FLAGS.filter((flag) => flags.has(flag));
  const value = presentFlags.length === 0 ? 'none that dwcp uses' : presentFlags.join(' ');
  return presentFlags.includes('sse4_2')
    ? okFinding('cpu flags', value)
    : warningFinding(
        'cpu flags',
        value,
        'Without sse4_2 CRC32C runs in software; expose it to this machine if it is a VM.',
      );
}

function probeCipher(host: DoctorHost): Finding {
  const value = `OpenSSL ${host.opensslVersion}`;
  const flags = cpuFlags(host);
  const leavesAvx512Unused =
    host.opensslVersion.startsWith('3.0.') && AVX512_GCM_CPU_FLAGS.every((flag) => flags.has(flag));
  if (!leavesAvx512Unused) return okFinding('AES-GCM', value);
  return warningFinding(
    'AES-GCM',
    `${value}: does not use this CPU's AVX-512, and encrypts at about a third of the rate`,
    "Use dwcp's Debian package, or Node.js 24.",
  );
}

function probeClock(host: DoctorHost): Finding {
  const name = 'clock source';
  const current = host.readText(`${CLOCK_SOURCE_DIRECTORY}/current_clocksource`);
  const available =
    host.readText(`${CLOCK_SOURCE_DIRECTORY}/available_clocksource`)?.split(/\s+/) ?? [];
  if (current === null)
    return warningFinding(name, 'the kernel does not say', 'mount -t sysfs sysfs /sys');
  if (FAST_CLOCK_SOURCES.has(current)) return okFinding(name, current);
  const fastClock = available.find((each) => FAST_CLOCK_SOURCES.has(each));
  const fix =
    fastClock === undefined
      ? 'Expose an invariant TSC to this machine if it is a VM.'
      : `echo ${fastClock} > ${CLOCK_SOURCE_DIRECTORY}/current_clocksource`;
  return warningFinding(name, `${current}: slow to read, and every chunk is timed`, fix);
}

function probeOpenFilesLimit(host: DoctorHost): Finding {
  const text = host.readText('/proc/self/limits') ?? '';
  const openFilesLimit = /^Max open files\s+(\S+)/m.exec(text)?.[1] ?? 'unknown';
  return openFilesLimit === 'unlimited' || Number(openFilesLimit) >= RECOMMENDED_OPEN_FILES_LIMIT
    ? okFinding('open files', openFilesLimit)
    : warningFinding('open files', openFilesLimit, `ulimit -n ${RECOMMENDED_OPEN_FILES_LIMIT}`);
}

/** Creates and freezes a real cgroup, because only that proves that the freezer works. */
function probeCgroupFreezer(host: DoctorHost): Finding {
  const name = 'cgroup v2 freezer';
  if (host.listDirectory('/run/systemd').includes('system')) return probeSystemdScope(host, name);
  const fix =
    'Run as root in a writable cgroup v2, or: systemd-run --scope -p Delegate=yes dwcp agent ...';
  const ownCgroup = /^0::(.*)$/m.exec(host.readText('/proc/self/cgroup') ?? '')?.[1];
  if (ownCgroup === undefined)
    return warningFinding(name, 'no cgroup v2; VMs stay in the cgroup of the agent', fix);
  const mount = /^\S+ (\S+) cgroup2 /m.exec(host.readText('/proc/mounts') ?? '')?.[1];
  if (mount === undefined)
    return warningFinding(name, 'cgroup v2 not mounted; VMs stay in the cgroup of the agent', fix);
  const errno = host.whyCgroupFreezeFails(`${mount}${ownCgroup === '/' ? '' : ownCgroup}`);
  return errno === null
    ? okFinding(name, 'a test cgroup was created and frozen')
    : warningFinding(name, `refused (${errno}); VMs stay in the cgroup of the agent`, fix);
}

/**
 * Under systemd, dwcp creates no cgroup itself: each VM gets a transient scope, requested over
 * D-Bus.
 */
function probeSystemdScope(host: DoctorHost, name: string): Finding {
  const managerFlag = host.isRoot ? '--system' : '--user';
  const failure = [
    { command: 'busctl', args: [managerFlag, 'status', 'org.freedesktop.systemd1'] },
    { command: 'systemd-run', args: [managerFlag, '--scope', '--quiet', 'true'] },
  ]
    .map((program) => host.run(program))
    .find(({ succeeded }) => !succeeded);
  if (failure === undefined) return okFinding(name, 'systemd created a transient scope');
  const why = failure.stderr.split('\n')[0] || 'no reason given';
  return warningFinding(
    name,
    `systemd cannot create a scope (${why}); VMs stay in the cgroup of the agent`,
    'Run the agent as root on a host with D-Bus, or set KillMode=process in its unit.',
  );
}
