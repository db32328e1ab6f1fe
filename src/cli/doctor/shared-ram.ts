/** Checks what domains need in order to get shared RAM on this host, and to leave it directly. */

import { DEFAULT_CONFIG_FILE } from '../../agent/config-file.ts';
import { backingPath } from '../../hypervisors/libvirt/real/backing-directory.ts';
import { trackingProblem } from '../../hypervisors/vmm/direct/host-tracking.ts';
import { shellQuote } from '../../util/input/name.ts';
import { formatBytes } from '../../util/units.ts';
import { mountScript } from '../ram-unit.ts';
import { serviceFiles } from '../systemd-unit.ts';
import { type Finding, okFinding, warning } from './finding.ts';
import type { DoctorHost } from './host.ts';

/** A tmpfs of this share of the memory holds as many domains as the host can run. */
const AMPLE_MEMORY_FRACTION = 0.9;

export function probeSharedRam(host: DoctorHost): readonly Finding[] {
  return [...probeTmpfs(host), probeKsm(host)];
}

function probeTmpfs(host: DoctorHost): readonly Finding[] {
  const name = 'RAM tmpfs';
  if (!host.isRoot) return [warning(name, 'only root can check it', 'sudo dwcp doctor --libvirt')];
  const path = backingPath((file) => host.readText(file));
  const [type, blocks, blockBytes] = output(host, 'stat', '-f', '-c', '%T %b %S', path).split(' ');
  if (type === 'tmpfs') {
    const sizeBytes = Number(blocks) * Number(blockBytes);
    return [okFinding(name, path), probeFreeSpace(host, path, sizeBytes), probeMode(host, path)];
  }
  const mount = `sh ${shellQuote(mountScript(serviceFiles(DEFAULT_CONFIG_FILE).program))}`;
  const users = host.names(path).filter((each) => host.names(`${path}/${each}`).length > 0);
  const first =
    users.length === 0
      ? ''
      : `; first migrate or stop the domains that use it (${users.join(', ')})`;
  return [
    warning(name, `${path} is no tmpfs, so arriving domains get no shared RAM${first}`, mount),
  ];
}

function probeFreeSpace(host: DoctorHost, path: string, sizeBytes: number): Finding {
  const name = 'RAM tmpfs size';
  const memoryBytes =
    Number(/^MemTotal:\s+(\d+)/m.exec(host.readText('/proc/meminfo') ?? '')?.[1]) * 1024;
  const claimedBytes = Number.parseInt(output(host, 'du', '-sbD', path), 10) || 0;
  const freeSpaceText = `${formatBytes(Math.max(0, sizeBytes - claimedBytes))} of ${formatBytes(sizeBytes)} unclaimed`;
  if (sizeBytes >= memoryBytes * AMPLE_MEMORY_FRACTION) return okFinding(name, freeSpaceText);
  const mountPoint = shellQuote(output(host, 'stat', '-L', '-c', '%m', path));
  return warning(
    name,
    `${freeSpaceText}, on a host with ${formatBytes(memoryBytes)}; a domain that does not fit gets no shared RAM`,
    `mount -o remount,size=100% ${mountPoint}  # and in /etc/fstab, if it has a line there`,
  );
}

function probeMode(host: DoctorHost, path: string): Finding {
  const name = 'RAM tmpfs mode';
  const [mode = '', owner] = output(host, 'stat', '-L', '-c', '%a %u', path).split(' ');
  const bits = Number.parseInt(mode, 8);
  const fix = `chmod 751 ${shellQuote(path)}`;
  if ((bits & 0o022) !== 0)
    return warning(name, `${mode}: other users can fill it, or plant a domain's RAM file`, fix);
  if (owner === '0' && (bits & 0o001) === 0)
    return warning(name, `${mode}: QEMU's user cannot enter it`, fix);
  return okFinding(name, mode);
}

function probeKsm(host: DoctorHost): Finding {
  if (host.readText('/sys/kernel/mm/ksm/run') !== '1') return okFinding('KSM', 'off');
  return warning(
    'KSM',
    "on: a domain with merged pages keeps private RAM, and migrates by QEMU's stream",
    'If the direct path matters more than the saved memory: dwcp migrate NAME --to HOST --shared-ram',
  );
}

/** The general report has its own line on this. */
export function probeKernel(host: DoctorHost): Finding {
  const problem = trackingProblem(host);
  if (problem !== null) return warning('direct path', problem.reason, problem.fix);
  return okFinding('direct path', `Linux ${host.kernelRelease} tracks QEMU's writes`);
}

function output(host: DoctorHost, command: string, ...args: readonly string[]): string {
  return host.run({ command, args }).output.trim();
}
