/** Checks QEMU and KVM, to find out which VMs this host can run and migrate. */
import { fileURLToPath } from 'node:url';
import type { QemuBinary } from '../../ports/vmm/host.ts';
import { type Finding, missing, okFinding, warning } from './finding.ts';
import type { DoctorHost } from './host.ts';

const SCRIPT = fileURLToPath(new URL('../../../../scripts/qemu.mjs', import.meta.url));
const FETCH = `node ${SCRIPT}`;
/** Older QEMU releases can lose a VM that they migrate under emulation (TCG). */
const TCG_MAJOR_MIN = 8;
/** `query-accelerators` replaces `query-kvm`, and a QEMU may lack either. */
const TRIAL_COMMANDS = ['qmp_capabilities', 'query-accelerators', 'query-kvm', 'quit'];

interface Qemu extends QemuBinary {
  readonly version: string;
}

export function probeGuests(host: DoctorHost): readonly Finding[] {
  const qemu = findQemu(host);
  const kvm = probeKvm(host, qemu);
  return [kvm, probeQemu(qemu, kvm.status === 'ok'), probeSwtpm(host)];
}

function probeSwtpm(host: DoctorHost): Finding {
  const { succeeded, output } = host.run({ command: 'swtpm', args: ['--version'] });
  if (succeeded) return okFinding('swtpm', /version ([\d.]+)/.exec(output)?.[1] ?? 'installed');
  const value = 'not installed; a VM with a TPM can neither start here nor migrate here';
  return missing('swtpm', value, 'apt-get install swtpm');
}

/** The QEMU that the demo and the tests would use. Nothing is downloaded. */
function findQemu(host: DoctorHost): Qemu | null {
  const presenceCheck = host.run({ command: process.execPath, args: [SCRIPT, '--present'] });
  return presenceCheck.succeeded ? (JSON.parse(presenceCheck.output) as Qemu | null) : null;
}

/** The probe creates a virtual CPU, because inside a VM /dev/kvm may open and still not work. */
function probeKvm(host: DoctorHost, qemu: Qemu | null): Finding {
  const access = host.access('/dev/kvm');
  if (access === 'absent') {
    return missing(
      'kvm',
      'no /dev/kvm; QEMU emulates (TCG)',
      'modprobe kvm_intel || modprobe kvm_amd (in a VM: enable nested virtualization on its host)',
    );
  }
  if (access === 'denied') {
    return missing(
      'kvm',
      '/dev/kvm is not accessible to this user',
      'usermod -aG kvm "$USER" (then log in again)',
    );
  }
  if (qemu === null)
    return warning('kvm', '/dev/kvm opens; not tested, because QEMU is missing', FETCH);
  const trial = ['-M', 'q35', '-accel', 'kvm', '-cpu', 'host', '-m', '16', '-nodefaults', '-S'];
  const { succeeded, output, errors } = host.run({
    command: qemu.binary,
    args: [...qemu.args, ...trial, '-display', 'none', '-qmp', 'stdio'],
    input: TRIAL_COMMANDS.map((execute) => `${JSON.stringify({ execute })}\n`).join(''),
    environment: qemu.env,
  });
  if (succeeded && /"enabled": (?:true|"kvm")/.test(output))
    return okFinding('kvm', 'QEMU created a virtual CPU');
  const why = errors.split('\n')[0] || 'QEMU did not say why';
  return warning(
    'kvm',
    `/dev/kvm opens, but QEMU cannot create a virtual CPU: ${why}`,
    'Use emulation (TCG) here; if this is a VM, enable nested virtualization on its host.',
  );
}

function probeQemu(qemu: Qemu | null, hasKvm: boolean): Finding {
  if (qemu === null) {
    return missing('qemu', 'not installed; only the built-in test VM works without it', FETCH);
  }
  // A QEMU that was downloaded, and not installed, needs extra arguments. Tell the user how to put
  // them into the agent's configuration.
  const how =
    qemu.args.length === 0
      ? ''
      : `; "${FETCH}" prints binary, args and env for an agent's qemu: section`;
  const value = `${qemu.version} (${qemu.binary}${how})`;
  if (hasKvm) return okFinding('qemu', value);
  const major = Number.parseInt(qemu.version, 10);
  return major >= TCG_MAJOR_MIN
    ? okFinding('qemu', `${value}, under emulation`)
    : warning('qemu', `${value} can lose the VMs it migrates under emulation (TCG)`, FETCH);
}
