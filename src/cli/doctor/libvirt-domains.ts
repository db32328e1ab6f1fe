/** Checks what an agent needs in order to manage this host's libvirt domains. */

import { dirname } from 'node:path';
import { guardedFileOf, hookFileOf } from '../../hypervisors/libvirt/real/hook.ts';
import {
  parseGuardedUuids,
  QUESTIONS_PIPE_NAME,
} from '../../hypervisors/libvirt/real/hook-program.ts';
import { socketsFor } from '../../hypervisors/libvirt/real/installation.ts';
import { missingRule } from '../../hypervisors/libvirt/real/stream-socket.ts';
import { shellQuote } from '../../util/input/name.ts';
import { agentConfigOf } from './agent-config.ts';
import { probeAllowList } from './allow-list.ts';
import { type Finding, missing, okFinding, warning } from './finding.ts';
import type { DoctorHost, ProgramEnd } from './host.ts';

export const QEMU_CONF = '/etc/libvirt/qemu.conf';
/** libvirt calls its migration phases internal, so each release needs a test. */
const TESTED_VERSIONS = ['9.0', '11.3'];
/** The first release that can undefine a domain and keep its TPM state. */
const OLDEST_VERSION = { major: 8, minor: 9 };
const QEMU_RULES = '/etc/apparmor.d/abstractions/libvirt-qemu';
const AS_ROOT = 'sudo dwcp doctor --libvirt';

type Virsh = (...args: readonly string[]) => ProgramEnd;

export function probeDomains(host: DoctorHost, configured: string): readonly Finding[] {
  const sockets = socketsFor(configured).filter((path) => host.access(path) !== 'absent');
  if (sockets.some((path) => host.access(path) === 'denied'))
    return [warning('socket', `this user may not use ${sockets.join(' or ')}`, AS_ROOT)];
  const hook = probeHook(host, hookFileOf(configured));
  for (const socket of sockets) {
    const uri = `qemu+unix:///system?socket=${encodeURIComponent(socket)}`;
    const virsh: Virsh = (...args) =>
      host.run({ command: 'virsh', args: ['-c', uri, ...args], environment: { LC_ALL: 'C' } });
    const version = /daemon: (\d+)\.(\d+)/.exec(virsh('version', '--daemon').output);
    if (version === null) continue;
    return [
      okFinding('socket', socket),
      probeVersion(Number(version[1]), Number(version[2])),
      hook,
      probeOwnership(host),
      probeConfinement(host, virsh, dirname(socket)),
      ...probeAllowList(host),
    ];
  }
  const what = sockets.length === 0 ? `${configured} does not exist` : `no answer at ${sockets[0]}`;
  return [missing('socket', what, `systemctl restart ${daemonUnit(host)}`), hook];
}

/** The daemon that runs this host's domains. */
export function daemonUnit(host: DoctorHost): string {
  const { output } = host.run({ command: 'systemctl', args: ['is-enabled', 'virtqemud.socket'] });
  return output.startsWith('enabled') ? 'virtqemud' : 'libvirtd';
}

function probeVersion(major: number, minor: number): Finding {
  const release = `${major}.${minor}`;
  if (TESTED_VERSIONS.includes(release))
    return okFinding('version', `${release}, which dwcp is tested with`);
  if (
    major < OLDEST_VERSION.major ||
    (major === OLDEST_VERSION.major && minor < OLDEST_VERSION.minor)
  ) {
    return missing(
      'version',
      `${release} is too old for "dwcp vm adopt"`,
      `Install libvirt ${TESTED_VERSIONS[0]} or newer.`,
    );
  }
  return warning(
    'version',
    `${release} is untested; dwcp is tested with ${TESTED_VERSIONS.join(', ')}`,
    'Run "dwcp demo --guest libvirt", and migrate an unimportant domain first.',
  );
}

function probeHook(host: DoctorHost, file: string): Finding {
  const program = host.readText(file);
  const dataDir = agentConfigOf(host)?.dataDir;
  const guardedUuids =
    dataDir === undefined ? [] : parseGuardedUuids(host.readText(guardedFileOf(dataDir)) ?? '');
  if (guardedUuids.some((uuid) => !program?.includes(uuid))) {
    const what = `${file} is missing or outdated, so libvirt can start a second copy of a VM; the agent must be able to write it`;
    return missing('hook', what, 'systemctl restart dwcp', true);
  }
  if (program === null) {
    return host.isRoot
      ? okFinding('hook', 'none yet: the agent installs it when the cluster adopts a domain')
      : warning('hook', `${file} is missing or unreadable`, AS_ROOT);
  }
  if (!host.run({ command: 'test', args: ['-x', file] }).succeeded) {
    const what = 'not executable, so libvirt can start a second copy of a VM';
    return missing(
      'hook',
      what,
      `chmod 755 ${shellQuote(file)} && systemctl try-reload-or-restart ${daemonUnit(host)}`,
      true,
    );
  }
  const guards = `guards ${parseGuardedUuids(program).length} of the cluster's domains`;
  const pipes = /^pipes='?(.*?)'?$/m.exec(program)?.[1]?.replaceAll("'\\''", "'");
  // Opening a pipe without blocking fails unless somebody reads it. Nothing is written.
  const args = [`of=${pipes}/${QUESTIONS_PIPE_NAME}`, 'count=0', 'oflag=nonblock', 'conv=nocreat'];
  if (host.run({ command: 'dd', args }).succeeded) return okFinding('hook', guards);
  const fix = host.isRoot ? 'systemctl start dwcp' : AS_ROOT;
  return warning('hook', `${guards}, which cannot start here: the agent does not answer`, fix);
}

function probeOwnership(host: DoctorHost): Finding {
  const name = 'image ownership';
  // libvirt takes the first of repeated settings.
  const setting = /^[ \t]*dynamic_ownership[ \t]*=[ \t]*(\d+)/m.exec(
    host.readText(QEMU_CONF) ?? '',
  );
  if (setting?.[1] !== '0')
    return okFinding(name, 'libvirt manages it, and the hook protects shared images');
  return warning(
    name,
    'dynamic_ownership = 0 keeps domains with a TPM from starting, and dwcp does not need it once every host is upgraded',
    `sed -i '/^\\s*dynamic_ownership/d' ${QEMU_CONF} && systemctl restart ${daemonUnit(host)}`,
  );
}

function probeConfinement(host: DoctorHost, virsh: Virsh, runDirectory: string): Finding {
  const name = 'confinement';
  const model = /<model>(apparmor|selinux)<\/model>/.exec(virsh('capabilities').output)?.[1];
  if (model === undefined)
    return okFinding(
      name,
      'none; a domain that runs under AppArmor or SELinux cannot migrate here',
    );
  if (model === 'selinux') {
    const fix = 'Migrate an unimportant domain first, and look for denials with: ausearch -m avc';
    return warning(name, 'SELinux, with which dwcp is untested', fix);
  }
  const rules = host.readText(QEMU_RULES)?.includes('libvirt-qemu.d')
    ? `${QEMU_RULES}.d/dwcp`
    : '/etc/apparmor.d/local/abstractions/libvirt-qemu';
  for (const domain of virsh('list', '--all', '--name').output.split('\n')) {
    const rule = missingRule(runDirectory, domain);
    if (rule === null || host.readText(rules)?.includes(rule)) continue;
    return warning(
      name,
      `"${domain}" has too long a name to migrate under AppArmor, unless every host has one more rule`,
      `mkdir -p ${dirname(rules)} && echo ${shellQuote(rule)} >> ${rules}`,
    );
  }
  return okFinding(name, "AppArmor; libvirt's own profile allows a migration's socket");
}
