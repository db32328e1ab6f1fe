/** Checks QEMU and KVM, to find out which VMs this host can run and migrate. */
import { fileURLToPath } from 'node:url';
import { TCG_QEMU_MAJOR_MIN } from '../../hypervisors/vmm/stream/emulation-faults.ts';
import type { QemuBinary } from '../../ports/vmm/host.ts';
import { type Finding, missingFinding, okFinding, warningFinding } from './finding.ts';
import type { DoctorHost } from './host.ts';

const QEMU_FETCH_SCRIPT = fileURLToPath(new URL('../../../../scripts/qemu.mjs', import.meta.url));
const QEMU_FETCH_COMMAND = `node ${QEMU_FETCH_SCRIPT}`;
/** `query-accelerators` replaces `query-kvm`, and a QEMU may lack either. */
const KVM_TRIAL_QMP_COMMANDS = ['qmp_capabilities', 'query-accelerators', 'query-kvm', 'quit'];

interface QemuBinaryWithVersion extends QemuBinary {
  readonly version: string;
}

export function probeVirtualization(host: DoctorHost): readonly Finding[] {
  const qemu = findQemu(host);
  const kvm = probeKvm(host, qemu);
  return [kvm, probeQemu(qemu, kvm.status === 'ok'), probeSwtpm(host)];
}

function probeSwtpm(host: DoctorHost): Finding {
  const { succeeded, stdout } = host.run({ command: 'swtpm', args: ['--version'] });
  if (succeeded) return okFinding('swtpm', /version ([\d.]+)/.exec(stdout)?.[1] ?? 'installed');
  const value = 'not installed; a VM with a TPM can neither start here nor migrate here';
  return missingFinding('swtpm', value, 'apt-get install swtpm');
}

/** The QEMU that the demo and the tests would use. Nothing is downloaded. */
function findQemu(host: DoctorHost): QemuBinaryWithVersion | null {
  const fetchedQemuLookup = host.run({
    command: process.execPath,
    args: [QEMU_FETCH_SCRIPT, '--present'],
  });
  return fetchedQemuLookup.succeeded
    ? (JSON.parse(fetchedQemuLookup.stdout) as QemuBinaryWithVersion | null)
    : null;
}

/** The probe creates a virtual CPU, because inside a VM /dev/kvm may open and still not work. */
function probeKvm(host: DoctorHost, qemu: QemuBinaryWithVersion | null): Finding {
  const access = host.access('/dev/kvm');
  if (access === 'absent') {
    return missingFinding(
      'kvm',
      'no /dev/kvm; QEMU emulates (TCG)',
      'modprobe kvm_intel || modprobe kvm_amd (in a VM: enable nested virtualization on its host)',
    );
  }
  if (access === 'denied') {
    return missingFinding(
      'kvm',
      '/dev/kvm is not accessible to this user',
      'usermod -aG kvm "$USER" (then log in again)',
    );
  }
  if (qemu === null)
    return warningFinding(
      'kvm',
      '/dev/kvm opens; not tested, because QEMU is missing',
      QEMU_FETCH_COMMAND,
    );
  const trialArgs = ['-M', 'q35', '-accel', 'kvm', '-cpu', 'host', '-m', '16', '-nodefaults', '-S'];
  const { succeeded, stdout, stderr } = host.run({
    command: qemu.binary,
    args: [...qemu.args, ...trialArgs, '-display', 'none', '-qmp', 'stdio'],
    input: KVM_TRIAL_QMP_COMMANDS.map((execute) => `${JSON.stringify({ execute })}\n`).join(''),
    environment: qemu.env,
  });
  if (succeeded && /"enabled": (?:true|"kvm")/.test(stdout))
    return okFinding('kvm', 'QEMU created a virtual CPU');
  const why = stderr.split('\n')[0] || 'QEMU did not say why';
  return warningFinding(
    'kvm',
    `/dev/kvm opens, but QEMU cannot create a virtual CPU: ${why}`,
    'Use emulation (TCG) here; if this is a VM, enable nested virtualization on its host.',
  );
}

function probeQemu(qemu: QemuBinaryWithVersion | null, hasKvm: boolean): Finding {
  if (qemu === null) {
    return missingFinding(
      'qemu',
      'not installed; only the built-in test VM works without it',
      QEMU_FETCH_COMMAND,
    );
  }
  // A QEMU that was downloaded, and not installed, needs extra arguments. Tell the user how to put
  // them into the agent's configuration.
  const configHint =
    qemu.args.length === 0
      ? ''
      : `; "${QEMU_FETCH_COMMAND}" prints binary, args and env for an agent's qemu: section`;
  const value = `${qemu.version} (${qemu.binary}${configHint})`;
  if (hasKvm) return okFinding('qemu', value);
  const major = Number.parseInt(qemu.version, 10);
  return major >= TCG_QEMU_MAJOR_MIN
    ? okFinding('qemu', `${value}, under emulation`)
    : warningFinding(
        'qemu',
        `${value} misses writes when it migrates under emulation (TCG), so VMs pause longer, and post-copy or --verify off can lose them`,
        QEMU_FETCH_COMMAND,
      );
}
