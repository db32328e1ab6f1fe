/** Checks what an agent needs in order to manage this host's libvirt domains. */

import { dirname } from 'node:path';
import { guardedUuidsFileOf, hookFileOf } from '../../hypervisors/libvirt/real/hook.ts';
import {
  parseGuardedUuids,
  START_QUERY_PIPE_NAME,
} from '../../hypervisors/libvirt/real/hook-program.ts';
import { candidateSocketsFor } from '../../hypervisors/libvirt/real/installation.ts';
import { missingAppArmorRule } from '../../hypervisors/libvirt/real/stream-socket.ts';
import { shell } from '../../util/shell.ts';
import { agentConfigOf } from './agent-config.ts';
import { probePathAllowList } from './allow-list.ts';
import { type Finding, missingFinding, okFinding, warningFinding } from './finding.ts';
import type { DoctorHost, ProgramResult } from './host.ts';

export const QEMU_CONF = '/etc/libvirt/qemu.conf';
/** libvirt calls its migration phases internal, so each release needs a test. */
const TESTED_LIBVIRT_VERSIONS = ['9.0', '11.3'];
/** The first release that can undefine a domain and keep its TPM state. */
const LIBVIRT_VERSION_MIN = { major: 8, minor: 9 };
const QEMU_APPARMOR_RULES = '/etc/apparmor.d/abstractions/libvirt-qemu';
const RERUN_AS_ROOT_COMMAND = 'sudo dwcp doctor --libvirt';

type Virsh = (...args: readonly string[]) => ProgramResult;

export function probeDomains(host: DoctorHost, configuredSocket: string): readonly Finding[] {
  const sockets = candidateSocketsFor(configuredSocket).filter(
    (path) => host.access(path) !== 'absent',
  );
  if (sockets.some((path) => host.access(path) === 'denied'))
    return [
      warningFinding(
        'socket',
        `this user may not use ${sockets.join(' or ')}`,
        RERUN_AS_ROOT_COMMAND,
      ),
    ];
  const hook = probeHook(host, hookFileOf(configuredSocket));
  for (const socket of sockets) {
    const uri = `qemu+unix:///system?socket=${encodeURIComponent(socket)}`;
    const virsh: Virsh = (...args) =>
      host.run({ command: 'virsh', args: ['-c', uri, ...args], environment: { LC_ALL: 'C' } });
    const version = /daemon: (\d+)\.(\d+)/.exec(virsh('version', '--daemon').stdout);
    if (version === null) continue;
    return [
      okFinding('socket', socket),
      probeVersion(Number(version[1]), Number(version[2])),
      hook,
      probeImageOwnership(host),
      probeSecurityDriver(host, virsh, dirname(socket)),
      ...probePathAllowList(host),
    ];
  }
  const what =
    sockets.length === 0 ? `${configuredSocket} does not exist` : `no answer at ${sockets[0]}`;
  return [
    missingFinding('socket', what, shell`systemctl restart ${libvirtDaemonUnit(host)}`),
    hook,
  ];
}

/** The daemon that runs this host's domains. */
export function libvirtDaemonUnit(host: DoctorHost): string {
  const { stdout } = host.run({ command: 'systemctl', args: ['is-enabled', 'virtqemud.socket'] });
  return stdout.startsWith('enabled') ? 'virtqemud' : 'libvirtd';
}

function probeVersion(major: number, minor: number): Finding {
  const release = `${major}.${minor}`;
  if (TESTED_LIBVIRT_VERSIONS.includes(release))
    return okFinding('version', `${release}, which dwcp is tested with`);
  if (
    major < LIBVIRT_VERSION_MIN.major ||
    (major === LIBVIRT_VERSION_MIN.major && minor < LIBVIRT_VERSION_MIN.minor)
  ) {
    return missingFinding(
      'version',
      `${release} is too old for "dwcp vm adopt"`,
      `Install libvirt ${TESTED_LIBVIRT_VERSIONS[0]} or newer.`,
    );
  }
  return warningFinding(
    'version',
    `${release} is untested; dwcp is tested with ${TESTED_LIBVIRT_VERSIONS.join(', ')}`,
    'Run "dwcp demo --guest libvirt", and migrate an unimportant domain first.',
  );
}

function probeHook(host: DoctorHost, file: string): Finding {
  const hookScript = host.readText(file);
  const dataDir = agentConfigOf(host)?.dataDir;
  const guardedUuids =
    dataDir === undefined
      ? []
      : parseGuardedUuids(host.readText(guardedUuidsFileOf(dataDir)) ?? '');
  if (guardedUuids.some((uuid) => !hookScript?.includes(uuid))) {
    const what = `${file} is missing or outdated, so libvirt can start a second copy of a VM; the agent must be able to write it`;
    return missingFinding('hook', what, 'systemctl restart dwcp', true);
  }
  if (hookScript === null) {
    return host.isRoot
      ? okFinding('hook', 'none yet: the agent installs it when the cluster adopts a domain')
      : warningFinding('hook', `${file} is missing or unreadable`, RERUN_AS_ROOT_COMMAND);
  }
  if (!host.run({ command: 'test', args: ['-x', file] }).succeeded) {
    const what = 'not executable, so libvirt can start a second copy of a VM';
    return missingFinding(
      'hook',
      what,
      shell`chmod 755 ${file} && systemctl try-reload-or-restart ${libvirtDaemonUnit(host)}`,
      true,
    );
  }
  const guardedCountText = `guards ${parseGuardedUuids(hookScript).length} of the cluster's domains`;
  const pipeDirectory = /^pipes='?(.*?)'?$/m.exec(hookScript)?.[1]?.replaceAll("'\\''", "'");
  // Opening a pipe without blocking fails unless somebody reads it. Nothing is written.
  const args = [
    `of=${pipeDirectory}/${START_QUERY_PIPE_NAME}`,
    'count=0',
    'oflag=nonblock',
    'conv=nocreat',
  ];
  if (host.run({ command: 'dd', args }).succeeded) return okFinding('hook', guardedCountText);
  const fix = host.isRoot ? 'systemctl start dwcp' : RERUN_AS_ROOT_COMMAND;
  return warningFinding(
    'hook',
    `${guardedCountText}, which cannot start here: the agent does not answer`,
    fix,
  );
}

function probeImageOwnership(host: DoctorHost): Finding {
  const name = 'image ownership';
  // libvirt takes the first of repeated settings.
  const setting = /^[ \t]*dynamic_ownership[ \t]*=[ \t]*(\d+)/m.exec(
    host.readText(QEMU_CONF) ?? '',
  );
  if (setting?.[1] !== '0')
    return okFinding(name, 'libvirt manages it, and the hook protects shared images');
  return warningFinding(
    name,
    'dynamic_ownership = 0 keeps domains with a TPM from starting, and dwcp does not need it once every host is upgraded',
    shell`sed -i '/^\\s*dynamic_ownership/d' ${QEMU_CONF} && systemctl restart ${libvirtDaemonUnit(host)}`,
  );
}

function probeSecurityDriver(host: DoctorHost, virsh: Virsh, runDirectory: string): Finding {
  const name = 'confinement';
  const model = /<model>(apparmor|selinux)<\/model>/.exec(virsh('capabilities').stdout)?.[1];
  if (model === undefined)
    return okFinding(
      name,
      'none; a domain that runs under AppArmor or SELinux cannot migrate here',
    );
  if (model === 'selinux') {
    const fix = 'Migrate an unimportant domain first, and look for denials with: ausearch -m avc';
    return warningFinding(name, 'SELinux, with which dwcp is untested', fix);
  }
  const rulesFile = host.readText(QEMU_APPARMOR_RULES)?.includes('libvirt-qemu.d')
    ? `${QEMU_APPARMOR_RULES}.d/dwcp`
    : '/etc/apparmor.d/local/abstractions/libvirt-qemu';
  for (const domain of virsh('list', '--all', '--name').stdout.split('\n')) {
    const rule = missingAppArmorRule(runDirectory, domain);
    if (rule === null || host.readText(rulesFile)?.includes(rule)) continue;
    return warningFinding(
      name,
      `"${domain}" has too long a name to migrate under AppArmor, unless every host has one more rule`,
      shell`mkdir -p ${dirname(rulesFile)} && echo ${rule} >> ${rulesFile}`,
    );
  }
  return okFinding(name, "AppArmor; libvirt's own profile allows a migration's socket");
}
