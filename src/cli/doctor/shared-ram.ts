/** Checks what domains need in order to get shared RAM on this host, and to leave it directly. */

import { DEFAULT_CONFIG_FILE } from '../../agent/config-file.ts';
import { ramBackingPath } from '../../hypervisors/libvirt/real/backing-directory.ts';
import { probeWriteTrackingProblem } from '../../hypervisors/vmm/direct/host-tracking.ts';
import { shell, shellQuote } from '../../util/shell.ts';
import { formatBytes } from '../../util/units.ts';
import { tmpfsMountScriptPath } from '../ram-unit.ts';
import { servicePaths } from '../systemd-unit.ts';
import { type Finding, okFinding, warningFinding } from './finding.ts';
import type { DoctorHost } from './host.ts';

/** A tmpfs of this share of the memory holds as many domains as the host can run. */
const RECOMMENDED_TMPFS_RAM_FRACTION = 0.9;

export function probeSharedRam(host: DoctorHost): readonly Finding[] {
  return [...probeTmpfs(host), probeKsm(host)];
}

function probeTmpfs(host: DoctorHost): readonly Finding[] {
  const name = 'RAM tmpfs';
  if (!host.isRoot)
    return [warningFinding(name, 'only root can check it', 'sudo dwcp doctor --libvirt')];
  const path = ramBackingPath((file) => host.readText(file));
  const [type, blocks, blockBytes] = commandOutput(
    host,
    'stat',
    '-f',
    '-c',
    '%T %b %S',
    path,
  ).split(' ');
  if (type === 'tmpfs') {
    const sizeBytes = Number(blocks) * Number(blockBytes);
    return [
      okFinding(name, path),
      probeFreeSpace(host, path, sizeBytes),
      probeTmpfsPermissions(host, path),
    ];
  }
  const mountCommand = `sh ${shellQuote(tmpfsMountScriptPath(servicePaths(DEFAULT_CONFIG_FILE).program))}  # after init or join, the service runs this by itself`;
  const domainsUsingTmpfs = host
    .listDirectory(path)
    .filter((each) => host.listDirectory(`${path}/${each}`).length > 0);
  const evacuateHint =
    domainsUsingTmpfs.length === 0
      ? ''
      : `; first migrate or stop the domains that use it (${domainsUsingTmpfs.join(', ')})`;
  return [
    warningFinding(
      name,
      `${path} is no tmpfs, so arriving domains get no shared RAM${evacuateHint}`,
      mountCommand,
    ),
  ];
}

function probeFreeSpace(host: DoctorHost, path: string, sizeBytes: number): Finding {
  const name = 'RAM tmpfs size';
  const memoryBytes =
    Number(/^MemTotal:\s+(\d+)/m.exec(host.readText('/proc/meminfo') ?? '')?.[1]) * 1024;
  const ramFilesApparentBytes = Number.parseInt(commandOutput(host, 'du', '-sbD', path), 10) || 0;
  const freeSpaceText = `${formatBytes(Math.max(0, sizeBytes - ramFilesApparentBytes))} of ${formatBytes(sizeBytes)} unclaimed`;
  if (sizeBytes >= memoryBytes * RECOMMENDED_TMPFS_RAM_FRACTION)
    return okFinding(name, freeSpaceText);
  const mountPoint = commandOutput(host, 'stat', '-L', '-c', '%m', path);
  return warningFinding(
    name,
    `${freeSpaceText}, on a host with ${formatBytes(memoryBytes)}; a domain that does not fit gets no shared RAM`,
    shell`mount -o remount,size=100% ${mountPoint}  # and in /etc/fstab, if it has a line there`,
  );
}

function probeTmpfsPermissions(host: DoctorHost, path: string): Finding {
  const name = 'RAM tmpfs mode';
  const [mode = '', owner] = commandOutput(host, 'stat', '-L', '-c', '%a %u', path).split(' ');
  const bits = Number.parseInt(mode, 8);
  const fix = shell`chmod 751 ${path}`;
  if ((bits & 0o022) !== 0)
    return warningFinding(
      name,
      `${mode}: other users can fill it, or plant a domain's RAM file`,
      fix,
    );
  if (owner === '0' && (bits & 0o001) === 0)
    return warningFinding(name, `${mode}: QEMU's user cannot enter it`, fix);
  return okFinding(name, mode);
}

function probeKsm(host: DoctorHost): Finding {
  if (host.readText('/sys/kernel/mm/ksm/run') !== '1') return okFinding('KSM', 'off');
  return warningFinding(
    'KSM',
    "on: a domain with merged pages keeps private RAM, and migrates by QEMU's stream",
    'If the direct path matters more than the saved memory: dwcp migrate NAME --to HOST --shared-ram',
  );
}

/** The general report has its own line on this. */
export function probeKernelDirtyTracking(host: DoctorHost): Finding {
  const problem = probeWriteTrackingProblem(host);
  if (problem !== null) return warningFinding('direct path', problem.reason, problem.fix);
  return okFinding('direct path', `Linux ${host.kernelRelease} tracks QEMU's writes`);
}

function commandOutput(host: DoctorHost, command: string, ...args: readonly string[]): string {
  return host.run({ command, args }).stdout.trim();
}
