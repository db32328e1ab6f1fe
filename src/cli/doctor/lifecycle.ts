/** Checks that the host's VMs find their storage at boot, and are shut down before the host is. */

import { DEFAULT_CONFIG_FILE } from '../../agent/config-file.ts';
import { VM_SHUTDOWN_UNIT } from '../../hypervisors/process/systemd-scope.ts';
import { DEFAULT_SHUTDOWN } from '../../ports/shutdown.ts';
import { configuredMounts, fileSystemTypesByMount } from '../../system/mount-table.ts';
import { shell } from '../../util/shell.ts';
import { type Finding, okFinding, warningFinding } from './finding.ts';
import type { DoctorHost } from './host.ts';

const LIBVIRT_GUESTS_CONF = '/etc/default/libvirt-guests';
const START_SHUTDOWN_UNIT_COMMAND = `systemctl start ${VM_SHUTDOWN_UNIT}`;
const INSTALL_UNITS_COMMAND = `dwcp service --write /etc/systemd/system && systemctl daemon-reload && ${START_SHUTDOWN_UNIT_COMMAND}`;

/** Empty on a host whose agent is not a running systemd service. */
export function probeShutdownAndMounts(host: DoctorHost): readonly Finding[] {
  if (unitPropertyOf(host, 'dwcp.service', 'ActiveState') !== 'active') return [];
  return [probeShutdown(host), probeMounts(host)];
}

function probeShutdown(host: DoctorHost): Finding {
  const name = 'host shutdown';
  const wouldKillWarning = (why: string, fix: string): Finding =>
    warningFinding(name, `would kill the VMs, because ${VM_SHUTDOWN_UNIT} is ${why}`, fix);
  const loadState = unitPropertyOf(host, VM_SHUTDOWN_UNIT, 'LoadState');
  if (loadState === 'masked')
    return wouldKillWarning(
      'masked',
      `systemctl unmask ${VM_SHUTDOWN_UNIT} && ${START_SHUTDOWN_UNIT_COMMAND}`,
    );
  if (loadState !== 'loaded') return wouldKillWarning('not installed', INSTALL_UNITS_COMMAND);
  if (unitPropertyOf(host, VM_SHUTDOWN_UNIT, 'ActiveState') !== 'active')
    return wouldKillWarning('stopped', START_SHUTDOWN_UNIT_COMMAND);
  return probeLibvirtGuestsService(host, name) ?? okFinding(name, 'VMs shut down or migrate first');
}

/** Warns of settings that adopted domains no longer follow, until the agent has its own. */
function probeLibvirtGuestsService(host: DoctorHost, name: string): Finding | null {
  if (/^shutdown:/m.test(host.readText(DEFAULT_CONFIG_FILE) ?? 'shutdown:')) return null;
  const text = (host.readText(LIBVIRT_GUESTS_CONF) ?? '').replace(/["']/g, '');
  const seconds = Number(/^SHUTDOWN_TIMEOUT=(\d+)/m.exec(text)?.[1] ?? 0);
  const timeoutMs = Math.min(3_600_000, Math.max(DEFAULT_SHUTDOWN.timeoutMs, seconds * 1000));
  const ignoredSettings = [
    ...(text.match(/^ON_BOOT=start/gm) ?? []),
    ...(timeoutMs > DEFAULT_SHUTDOWN.timeoutMs ? [`SHUTDOWN_TIMEOUT=${seconds}`] : []),
  ];
  if (ignoredSettings.length === 0) return null;
  return warningFinding(
    name,
    `adopted domains follow dwcp's shutdown settings and autostart, not ${ignoredSettings.join(', ')} in ${LIBVIRT_GUESTS_CONF}`,
    `echo 'shutdown: { timeoutMs: ${timeoutMs} }' >> ${DEFAULT_CONFIG_FILE} && systemctl restart dwcp`,
  );
}

function probeMounts(host: DoctorHost): Finding {
  const typesByMountPoint = fileSystemTypesByMount(host);
  const unmounted = configuredMounts(host).filter(
    // Removable media are rarely mounted.
    (mountPoint) =>
      !typesByMountPoint.has(mountPoint) &&
      !mountPoint.startsWith('/media/') &&
      !typesByMountPoint.has(host.realPath(mountPoint)),
  );
  if (unmounted.length === 0) return okFinding('mounts', 'all configured mounts are up');
  const value = `not mounted, so no VM with files there can run here: ${unmounted.join(', ')}`;
  return warningFinding('mounts', value, shell`systemctl start ${unmounted}`);
}

function unitPropertyOf(host: DoctorHost, unit: string, property: string): string {
  const args = ['show', '--value', '--property', property, unit];
  return host.run({ command: 'systemctl', args }).stdout.trim();
}
