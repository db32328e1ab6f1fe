/** Checks that the host's VMs find their storage at boot, and are shut down before the host is. */

import { DEFAULT_CONFIG_FILE } from '../../agent/config-file.ts';
import { VMS_UNIT } from '../../hypervisors/systemd-scope.ts';
import { DEFAULT_SHUTDOWN } from '../../ports/shutdown.ts';
import { configuredMounts, mountedTypes } from '../../system/mount-table.ts';
import { shellQuote } from '../../util/input/name.ts';
import { type Finding, okFinding, warning } from './finding.ts';
import type { DoctorHost } from './host.ts';

const LIBVIRT_GUESTS = '/etc/default/libvirt-guests';
const START = `systemctl start ${VMS_UNIT}`;
const INSTALL = `dwcp service --write /etc/systemd/system && systemctl daemon-reload && ${START}`;

/** Empty on a host whose agent is not a running systemd service. */
export function probeLifecycle(host: DoctorHost): readonly Finding[] {
  if (propertyOf(host, 'dwcp.service', 'ActiveState') !== 'active') return [];
  return [probeShutdown(host), probeMounts(host)];
}

function probeShutdown(host: DoctorHost): Finding {
  const name = 'host shutdown';
  const kills = (why: string, fix: string): Finding =>
    warning(name, `would kill the VMs, because ${VMS_UNIT} is ${why}`, fix);
  const loadState = propertyOf(host, VMS_UNIT, 'LoadState');
  if (loadState === 'masked') return kills('masked', `systemctl unmask ${VMS_UNIT} && ${START}`);
  if (loadState !== 'loaded') return kills('not installed', INSTALL);
  if (propertyOf(host, VMS_UNIT, 'ActiveState') !== 'active') return kills('stopped', START);
  return probeLibvirtGuests(host, name) ?? okFinding(name, 'VMs shut down or migrate first');
}

/** Warns of settings that adopted domains no longer follow, until the agent has its own. */
function probeLibvirtGuests(host: DoctorHost, name: string): Finding | null {
  if (/^shutdown:/m.test(host.readText(DEFAULT_CONFIG_FILE) ?? 'shutdown:')) return null;
  const text = (host.readText(LIBVIRT_GUESTS) ?? '').replace(/["']/g, '');
  const seconds = Number(/^SHUTDOWN_TIMEOUT=(\d+)/m.exec(text)?.[1] ?? 0);
  const timeoutMs = Math.min(3_600_000, Math.max(DEFAULT_SHUTDOWN.timeoutMs, seconds * 1000));
  const ignored = [
    ...(text.match(/^(?:ON_SHUTDOWN=suspend|ON_BOOT=start)/gm) ?? []),
    ...(timeoutMs > DEFAULT_SHUTDOWN.timeoutMs ? [`SHUTDOWN_TIMEOUT=${seconds}`] : []),
  ];
  if (ignored.length === 0) return null;
  const vms = ignored.includes('ON_SHUTDOWN=suspend') ? 'migrate' : 'stop';
  return warning(
    name,
    `adopted domains follow dwcp's shutdown settings and autostart, not ${ignored.join(', ')} in ${LIBVIRT_GUESTS}`,
    `echo 'shutdown: { vms: ${vms}, timeoutMs: ${timeoutMs} }' >> ${DEFAULT_CONFIG_FILE} && systemctl restart dwcp`,
  );
}

function probeMounts(host: DoctorHost): Finding {
  const mounted = mountedTypes(host);
  const down = configuredMounts(host).filter(
    // Removable media are rarely mounted.
    (point) =>
      !mounted.has(point) && !point.startsWith('/media/') && !mounted.has(host.realPath(point)),
  );
  if (down.length === 0) return okFinding('mounts', 'all configured mounts are up');
  const value = `not mounted, so no VM with files there can run here: ${down.join(', ')}`;
  return warning('mounts', value, `systemctl start ${down.map(shellQuote).join(' ')}`);
}

function propertyOf(host: DoctorHost, unit: string, property: string): string {
  const args = ['show', '--value', '--property', property, unit];
  return host.run({ command: 'systemctl', args }).output.trim();
}
