/** Checks what an agent needs in order to manage this host's libvirt domains. */
import { hookFileOf } from '../../hypervisors/libvirt/real/hook.ts';
import { QUESTIONS, uuidsIn } from '../../hypervisors/libvirt/real/hook-program.ts';
import { hasDynamicOwnership, relabelledFiles } from '../../protocols/libvirt/disks/ownership.ts';
import { parseXml } from '../../protocols/libvirt/xml.ts';
import { outcomeOf } from '../../util/errors.ts';
import { shellQuote } from '../../util/input/name.ts';
import { type Finding, fine, missing, warning } from './finding.ts';
import type { DoctorHost, ProgramEnd } from './host.ts';

export const QEMU_CONF = '/etc/libvirt/qemu.conf';
/** libvirt calls its migration phases internal, so each release needs a test. */
const TESTED = ['9.0'];
/** The first release that can undefine a domain and keep its TPM state. */
const OLDEST = { major: 8, minor: 9 };
const AS_ROOT = 'sudo dwcp doctor --libvirt';

type Virsh = (...args: readonly string[]) => ProgramEnd;

export function probeDomains(host: DoctorHost, socket: string): readonly Finding[] {
  const access = host.access(socket);
  if (access === 'denied') return [warning('socket', `this user may not use ${socket}`, AS_ROOT)];
  if (access === 'absent') {
    const fix =
      'systemctl start libvirtd.socket; for virtqemud, set libvirt.socket and pass --socket';
    return [missing('socket', `${socket} does not exist`, fix)];
  }
  const uri = `qemu+unix:///system?socket=${encodeURIComponent(socket)}`;
  const virsh: Virsh = (...args) =>
    host.run({ command: 'virsh', args: ['-c', uri, ...args], environment: { LC_ALL: 'C' } });
  const version = /daemon: (\d+)\.(\d+)/.exec(virsh('version', '--daemon').output);
  if (version === null)
    return [missing('socket', `no answer at ${socket}`, 'systemctl restart libvirtd')];
  return [
    fine('socket', socket),
    probeVersion(Number(version[1]), Number(version[2])),
    probeHook(host, hookFileOf(socket)),
    probeOwnership(host, virsh),
  ];
}

function probeVersion(major: number, minor: number): Finding {
  const release = `${major}.${minor}`;
  if (TESTED.includes(release)) return fine('version', `${release}, which dwcp is tested with`);
  if (major < OLDEST.major || (major === OLDEST.major && minor < OLDEST.minor)) {
    return missing(
      'version',
      `${release} is too old for "dwcp vm adopt"`,
      `Install libvirt ${TESTED[0]} or newer.`,
    );
  }
  return warning(
    'version',
    `${release} is untested; dwcp is tested with ${TESTED.join(', ')}`,
    'Run "dwcp demo --guest libvirt", and migrate an unimportant domain first.',
  );
}

function probeHook(host: DoctorHost, file: string): Finding {
  const program = host.readText(file);
  if (program === null) {
    return host.isRoot
      ? fine('hook', 'none yet: the agent installs it when the cluster adopts a domain')
      : warning('hook', `${file} is missing or unreadable`, AS_ROOT);
  }
  if (!host.run({ command: 'test', args: ['-x', file] }).succeeded) {
    const what = 'not executable, so libvirt can start a second copy of a VM';
    return missing(
      'hook',
      what,
      `chmod 755 ${shellQuote(file)} && systemctl reload libvirtd`,
      true,
    );
  }
  const guards = `guards ${uuidsIn(program).length} of the cluster's domains`;
  const pipes = /^pipes='?(.*?)'?$/m.exec(program)?.[1]?.replaceAll("'\\''", "'");
  // Opening a pipe without blocking fails unless somebody reads it. Nothing is written.
  const args = [`of=${pipes}/${QUESTIONS}`, 'count=0', 'oflag=nonblock', 'conv=nocreat'];
  if (host.run({ command: 'dd', args }).succeeded) return fine('hook', guards);
  const fix = host.isRoot ? 'systemctl start dwcp' : AS_ROOT;
  return warning('hook', `${guards}, which cannot start here: the agent does not answer`, fix);
}

function probeOwnership(host: DoctorHost, virsh: Virsh): Finding {
  const name = 'image ownership';
  if (host.access(QEMU_CONF) === 'denied')
    return warning(name, `${QEMU_CONF} is not readable`, AS_ROOT);
  if (!hasDynamicOwnership(host.readText(QEMU_CONF) ?? ''))
    return fine(name, 'libvirt leaves the owners of images alone');
  const domains = virsh('list', '--all', '--name').output.split('\n').filter(Boolean);
  const relabelled = domains.filter((domain) => {
    const xml = outcomeOf(() => parseXml(virsh('dumpxml', '--domain', domain).output));
    return !xml.ok || relabelledFiles(xml.value).length > 0;
  });
  if (relabelled.length === 0) return fine(name, "libvirt changes the owner of no domain's images");
  return warning(
    name,
    `libvirt changes the owners of the images of ${relabelled.join(', ')}; dwcp refuses to migrate such images on shared storage`,
    `Set dynamic_ownership = 0 in ${QEMU_CONF} on every host, restart libvirtd, and give new images to QEMU's user yourself.`,
  );
}
