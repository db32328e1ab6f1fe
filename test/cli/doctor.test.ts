/** Tests `dwcp doctor` on many kinds of machine. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Finding } from '../../src/cli/doctor/finding.ts';
import type { DoctorHost, ProgramInvocation, ProgramResult } from '../../src/cli/doctor/host.ts';
import { thisHost } from '../../src/cli/doctor/host.ts';
import { examineHost, formatReport } from '../../src/cli/doctor/report.ts';
import type { KernelTrackingBackend } from '../../src/ports/memory.ts';
import { DwcpError } from '../../src/util/errors.ts';

const QEMU = {
  binary: '/opt/qemu',
  version: '10.0.2',
  args: ['-L', '/opt/share'],
  env: { L: 'x' },
};
const TRIED_KVM: ProgramResult = {
  succeeded: true,
  stdout: '{"return": {"enabled": true, "present": true}}',
  stderr: '',
};

/** The files of a healthy machine. Each test overrides what differs on its machine. */
const FILES: Readonly<Record<string, string>> = {
  '/proc/cpuinfo': 'flags\t\t: fpu sse4_2 avx2 pclmulqdq aes',
  '/proc/meminfo': 'MemTotal: 16777216 kB\nMemAvailable: 8388608 kB\nHugePages_Total: 0\n',
  '/proc/self/limits':
    'Max open files            20000                20000                files\n' +
    'Max locked memory         8388608              8388608              bytes',
  '/proc/self/cgroup': '0::/',
  '/proc/mounts': 'cgroup2 /sys/fs/cgroup cgroup2 rw 0 0',
  '/sys/devices/system/clocksource/clocksource0/current_clocksource': 'tsc',
  '/sys/devices/system/clocksource/clocksource0/available_clocksource': 'tsc hpet acpi_pm',
  '/sys/kernel/mm/transparent_hugepage/shmem_enabled': 'always within_size [advise] never',
  '/proc/sys/net/ipv4/tcp_available_congestion_control': 'reno cubic bbr',
  '/proc/sys/net/ipv4/tcp_allowed_congestion_control': 'reno cubic bbr',
  '/proc/sys/net/ipv4/tcp_congestion_control': 'cubic',
  '/proc/sys/net/ipv4/tcp_wmem': '4096\t16384\t4194304',
  '/proc/sys/net/ipv4/tcp_rmem': '4096\t131072\t6291456',
  '/proc/sys/net/mptcp/enabled': '1',
  '/sys/class/infiniband/mlx5_0/ports/1/state': '4: ACTIVE',
};
const DIRECTORIES: Readonly<Record<string, readonly string[]>> = {
  '/sys/class/infiniband': ['mlx5_0'],
};

const RDMA_PORT = {
  device: 'mlx5_0',
  port: 1,
  state: 'active',
  addresses: ['10.0.0.1'],
};

type Differences = Partial<Omit<DoctorHost, 'readText' | 'listDirectory'>> & {
  readonly files?: Readonly<Record<string, string>>;
  readonly directories?: Readonly<Record<string, readonly string[]>>;
  readonly qemu?: typeof QEMU | null;
  readonly kvm?: ProgramResult;
  readonly programs?: (program: ProgramInvocation) => void;
};

function fakeHost(differences: Differences = {}): DoctorHost {
  const { files, directories, qemu = QEMU, kvm = TRIED_KVM, programs, ...rest } = differences;
  return {
    nodeVersion: 'v20.1.0',
    opensslVersion: '3.0.19',
    kernelRelease: '6.12.1',
    isRoot: true,
    cpuModels: ['Fast', 'Fast'],
    readText: (path) => ({ ...FILES, ...files })[path] ?? null,
    listDirectory: (path) => ({ ...DIRECTORIES, ...directories })[path] ?? [],
    realPath: (path) => path,
    access: () => 'usable',
    run: (program) => {
      programs?.(program);
      if (program.command === 'iperf3') return { ...TRIED_KVM, stdout: 'iperf 3.12\nLinux' };
      if (program.args[0] === '--watchdogs') return { ...TRIED_KVM, stdout: 'hardware\nhpwdt\n' };
      if (program.command === 'systemctl') return { ...TRIED_KVM, stdout: 'ActiveState=active' };
      if (program.command === qemu?.binary) return kvm;
      return { succeeded: true, stdout: JSON.stringify(qemu), stderr: '' };
    },
    fileSystem: () => ({ freeBytes: 2 ** 40, type: 0xef53 }),
    tryWriteTracking: () => {},
    whyHugeTmpfsFails: () => null,
    whyCgroupFreezeFails: () => null,
    rdmaPorts: () => ({ ports: [RDMA_PORT], why: '' }),
    ...rest,
  };
}

function diagnose(differences: Differences): ReadonlyMap<string, Finding> {
  const { findings } = examineHost(fakeHost(differences), { dataDir: '/var/lib/dwcp' });
  return new Map(findings.map((finding) => [finding.name, finding]));
}

const OFF = { succeeded: false, stdout: '', stderr: '' };
const WITHOUT_RDMA = {
  directories: { '/sys/class/infiniband': [] },
  rdmaPorts: () => ({ ports: [], why: 'this machine has no RDMA device' }),
};

function withoutLibrary(why: string): Differences {
  return { rdmaPorts: () => ({ ports: [], why }) };
}

/**
 * Each row has a title, the machine, the finding to check, its status, and patterns for its value
 * and its fix.
 */
const CASES: readonly [string, Differences, string, Finding['status'], RegExp, RegExp][] = [
  ['an old Node', { nodeVersion: 'v18.20.0' }, 'node', 'missing', /v18/, /Node\.js 20/],
  ['an old kernel', { kernelRelease: '6.1.0-56' }, 'kernel', 'warn', /6\.1/, /6\.7/],
  [
    'no SSE 4.2',
    { files: { '/proc/cpuinfo': 'flags : fpu' } },
    'cpu flags',
    'warn',
    /none/,
    /software/,
  ],
  [
    'a slow clock',
    { files: { [`${clock()}/current_clocksource`]: 'hpet' } },
    'clock source',
    'warn',
    /hpet/,
    /echo tsc > /,
  ],
  [
    'a low limit on open files',
    { files: { '/proc/self/limits': 'Max open files   1024  1024 files' } },
    'open files',
    'warn',
    /1024/,
    /ulimit -n 4096/,
  ],
  [
    'an unusable cgroup freezer',
    { whyCgroupFreezeFails: () => 'EROFS' },
    'cgroup v2 freezer',
    'warn',
    /EROFS.*VMs stay/,
    /Delegate=yes/,
  ],
  [
    'a systemd that cannot create a scope',
    { directories: { '/run/systemd': ['system'] }, run: () => ({ ...OFF, stderr: 'No bus' }) },
    'cgroup v2 freezer',
    'warn',
    /cannot create a scope \(No bus\)/,
    /KillMode=process/,
  ],
  [
    'userfaultfd refused',
    refusing('EPERM'),
    'dirty tracking',
    'warn',
    /rehash.*step/,
    /sysctl -w vm/,
  ],
  [
    'PAGEMAP_SCAN refused and soft-dirty bits',
    { ...refusing('ENOTTY', ['pagemap-scan']), kernelRelease: '6.1.0-56' },
    'dirty tracking',
    'warn',
    /soft-dirty.*step/,
    /Linux 6\.7/,
  ],
  [
    'ptrace forbidden',
    refusing('EPERM', ['outside']),
    "QEMU guests' memory",
    'warn',
    /QEMU's migration stream/,
    /ptrace_scope/,
  ],
  ['no userfaultfd', refusing('ENOSYS'), 'dirty tracking', 'warn', /rehash/, /CONFIG_USERFAULTFD/],
  [
    'no PAGEMAP_SCAN',
    { ...refusing('ENOTTY'), kernelRelease: '6.6.9' },
    'dirty tracking',
    'warn',
    /rehash/,
    /Linux 6\.7/,
  ],
  [
    'a kernel too old for the direct path',
    { ...refusing('EINVAL', ['outside']), kernelRelease: '6.1.0-56' },
    "QEMU guests' memory",
    'warn',
    /runs Linux 6\.1\.0-56, and copying .* \(the direct path\) needs 6\.7/,
    /Boot Linux 6\.7/,
  ],
  [
    'a dirty page scan that loses writes',
    refusing('EIO'),
    'dirty tracking',
    'warn',
    /rehash/,
    /Report/,
  ],
  [
    'little memory',
    { files: { '/proc/meminfo': 'MemTotal: 2097152 kB\nMemAvailable: 524288 kB' } },
    'memory',
    'warn',
    /512 MiB available of 2\.0 GiB/,
    /--size 64MiB/,
  ],
  [
    'unavailable huge pages',
    {
      files: { '/sys/kernel/mm/transparent_hugepage/shmem_enabled': 'always [never]' },
      whyHugeTmpfsFails: () => 'fsopen: not permitted',
    },
    'huge pages',
    'warn',
    /4 KiB pages.*fsopen: not permitted; shared memory never/,
    /CAP_SYS_ADMIN, or: echo advise > /,
  ],
  [
    'a low limit on locked memory',
    { isRoot: false },
    'locked memory',
    'warn',
    /8\.0 MiB/,
    /ulimit -l/,
  ],
  [
    'a data directory that cannot be written',
    { access: (path) => (path.startsWith('/var') ? 'denied' : 'usable') },
    'data directory',
    'missing',
    /not writable/,
    /install -d/,
  ],
  [
    'a data directory in memory',
    { fileSystem: () => ({ freeBytes: 2 ** 40, type: 0x01021994 }) },
    'data directory',
    'warn',
    /in memory/,
    /directory on a disk/,
  ],
  [
    'a full disk',
    { fileSystem: () => ({ freeBytes: 2 ** 20, type: 0xef53 }) },
    'data directory',
    'warn',
    /1\.0 MiB free/,
    /1\.0 GiB/,
  ],
  [
    'bbr not loaded',
    { files: { '/proc/sys/net/ipv4/tcp_available_congestion_control': 'reno cubic' } },
    'congestion control',
    'warn',
    /no bbr/,
    /modprobe tcp_bbr/,
  ],
  [
    'cubic for root only',
    {
      isRoot: false,
      files: { '/proc/sys/net/ipv4/tcp_allowed_congestion_control': 'reno bbr' },
    },
    'congestion control',
    'warn',
    /only root may set cubic/,
    /tcp_allowed_congestion_control="reno bbr cubic"/,
  ],
  [
    'a small send buffer',
    { files: { '/proc/sys/net/ipv4/tcp_wmem': '4096 16384 131072' } },
    'send buffer',
    'warn',
    /128 KiB/,
    /tcp_wmem="4096 16384 4194304"/,
  ],
  [
    'a small receive buffer',
    { files: { '/proc/sys/net/ipv4/tcp_rmem': '4096 87380 131072' } },
    'receive buffer',
    'warn',
    /128 KiB/,
    /tcp_rmem="4096 87380 4194304"/,
  ],
  [
    'MPTCP off',
    { files: { '/proc/sys/net/mptcp/enabled': '0' } },
    'MPTCP',
    'warn',
    /off/,
    /sysctl -w net\.mptcp/,
  ],
  [
    'an RDMA device and no library',
    withoutLibrary('libibverbs.so.1 is not installed: apt-get install libibverbs1'),
    'RDMA devices',
    'warn',
    /mlx5_0.*ACTIVE.*not installed.*TCP/,
    /^apt-get install libibverbs1$/,
  ],
  [
    'a build without RDMA support',
    {
      ...WITHOUT_RDMA,
      ...withoutLibrary('built without RDMA: apt-get install libibverbs-dev, and rebuild it'),
    },
    'RDMA devices',
    'missing',
    /built without/,
    /^apt-get install libibverbs-dev$/,
  ],
  [
    'an RDMA device without an address',
    { rdmaPorts: () => ({ ports: [{ ...RDMA_PORT, addresses: [] }], why: '' }) },
    'RDMA devices',
    'warn',
    /without an address/,
    /ip address add/,
  ],
  [
    'a missing RDMA device without kernel modules',
    WITHOUT_RDMA,
    'RDMA devices',
    'missing',
    /TCP/,
    /CONFIG_INFINIBAND/,
  ],
  [
    'a missing RDMA device with kernel modules',
    {
      directories: { ...WITHOUT_RDMA.directories, '/lib/modules/6.12.1': ['kernel'] },
    },
    'RDMA devices',
    'missing',
    /TCP/,
    /rdma link add/,
  ],
  ['no /dev/kvm', { access: absent('/dev/kvm') }, 'kvm', 'missing', /TCG/, /modprobe kvm/],
  [
    'an inaccessible /dev/kvm',
    { access: (path) => (path === '/dev/kvm' ? 'denied' : 'usable') },
    'kvm',
    'missing',
    /not accessible/,
    /usermod/,
  ],
  [
    'a KVM that cannot create a virtual CPU',
    { kvm: { ...OFF, stderr: 'qemu: error: failed to set MSR 0x10a\naborted' } },
    'kvm',
    'warn',
    /cannot create a virtual CPU: qemu: error: failed to set MSR 0x10a$/,
    /nested/,
  ],
  [
    'a QEMU that silently falls back to emulation',
    { kvm: { ...TRIED_KVM, stdout: '{"return": {"enabled": false, "present": true}}' } },
    'kvm',
    'warn',
    /cannot create a virtual CPU/,
    /TCG/,
  ],
  ['no swtpm', { run: () => OFF }, 'swtpm', 'missing', /TPM/, /apt-get install swtpm/],
  ['no QEMU', { qemu: null }, 'qemu', 'missing', /not installed/, /node \S*scripts\/qemu\.mjs$/],
  ['KVM without QEMU', { qemu: null }, 'kvm', 'warn', /not tested/, /scripts\/qemu\.mjs$/],
  [
    'QEMU 7.2 under emulation',
    { qemu: { ...QEMU, version: '7.2.13' }, access: absent('/dev/kvm') },
    'qemu',
    'warn',
    /7\.2.*can lose/,
    /scripts\/qemu\.mjs$/,
  ],
];

for (const [machine, differences, name, status, value, fix] of CASES) {
  test(`doctor reports ${machine} and suggests a fix`, () => {
    const finding = diagnose(differences).get(name);
    assert.equal(finding?.status, status);
    assert.match(finding.value, value);
    assert.match(finding.fix ?? '', fix);
  });
}

test('doctor suggests no fixes on a healthy machine', () => {
  for (const finding of diagnose({}).values()) {
    assert.deepEqual([finding.name, finding.status, finding.fix], [finding.name, 'ok', null]);
  }
});

test('doctor warns of OpenSSL 3.0 only on a CPU where a newer one is faster', () => {
  const cipherOn = (opensslVersion: string, flags: string) =>
    diagnose({ opensslVersion, files: { '/proc/cpuinfo': `flags : ${flags}` } }).get('AES-GCM');
  const [vaes, avx512] = ['vaes vpclmulqdq', 'avx512f avx512dq avx512bw avx512vl'];
  const slow = cipherOn('3.0.19', `${vaes} ${avx512}`);
  assert.equal(slow?.status, 'warn');
  assert.match(`${slow.value} ${slow.fix}`, /^OpenSSL 3\.0\.19: .* a third .* Node\.js 24/);
  assert.equal(cipherOn('3.6.5', `${vaes} ${avx512}`)?.value, 'OpenSSL 3.6.5');
  for (const flags of [vaes, avx512]) assert.equal(cipherOn('3.0.19', flags)?.status, 'ok');
});

test('QEMU 7.2 gets no warning if KVM works', () => {
  assert.equal(diagnose({ qemu: { ...QEMU, version: '7.2.13' } }).get('qemu')?.status, 'ok');
});

test('KVM is probed with the detected QEMU binary, arguments and environment', () => {
  const tried: ProgramInvocation[] = [];
  diagnose({ programs: (program) => tried.push(program) });
  const trial = tried.find((program) => program.command === QEMU.binary);
  assert.deepEqual(trial?.args.slice(0, 2), QEMU.args);
  assert.ok(trial.args.join(' ').includes('-accel kvm'));
  assert.deepEqual(trial.environment, QEMU.env);
});

test('the report fails for a missing hard requirement, but not for missing optional features', () => {
  const bare = { qemu: null, ...refusing('ENOSYS'), access: () => 'denied' as const };
  assert.equal(examineHost(fakeHost(bare), { dataDir: '/x' }).ok, true);
  assert.equal(examineHost(fakeHost({ nodeVersion: 'v18.0.0' }), { dataDir: '/x' }).ok, false);
});

test('the text report has one line per finding and an arrow before each fix', () => {
  const report = examineHost(fakeHost(refusing('ENOSYS')), { dataDir: '/x' });
  const lines = formatReport(report).split('\n');
  assert.equal(lines.length, report.findings.length + 1);
  assert.match(lines.find((line) => line.includes('->')) ?? '', /-> Boot a kernel/);
});

test("on this machine, doctor's dirty tracking result matches what the kernel supports", () => {
  const host = thisHost();
  let tracks = true;
  try {
    host.tryWriteTracking('pagemap-scan');
  } catch (error) {
    assert.ok(error instanceof DwcpError && error.errno !== null, String(error));
    tracks = false;
  }
  const { findings } = examineHost(host, { dataDir: '/var/lib/dwcp' });
  const finding = findings.find(({ name }) => name === 'dirty tracking');
  assert.equal(finding?.status, tracks ? 'ok' : 'warn');
});

test('on Linux 6.7 or newer, a dirty tracking failure is never blamed on the kernel version', () => {
  for (const kernelRelease of ['6.7-rc1', '6.12.1', '7.3.0']) {
    for (const errno of ['ENOTSUP', 'EINVAL', 'ENOTTY', 'ENOSYS', 'EPERM', 'EIO']) {
      const refused = refusing(errno, ['pagemap-scan', 'soft-dirty', 'outside']);
      const findings = diagnose({ ...refused, kernelRelease });
      assert.equal(findings.get("QEMU guests' memory")?.status, 'warn');
      assert.doesNotMatch(JSON.stringify([...findings]), /or newer/, `${kernelRelease} ${errno}`);
    }
  }
});

function refusing(
  errno: string,
  backends: readonly (KernelTrackingBackend | 'outside')[] = ['pagemap-scan', 'soft-dirty'],
): Differences {
  return {
    tryWriteTracking: (backend) => {
      if (!backends.includes(backend)) return;
      throw new DwcpError('ERR_DWCP_NATIVE', 'this step: refused', { errno });
    },
  };
}

function absent(gone: string): DoctorHost['access'] {
  return (path) => (path === gone ? 'absent' : 'usable');
}

function clock(): string {
  return '/sys/devices/system/clocksource/clocksource0';
}
