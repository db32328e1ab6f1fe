/**
 * libvirt taints a domain at its first QMP command, whoever sends it. A file marks the runs in which
 * that command was dwcp's. The hook deletes it when the run ends.
 */
import { existsSync, writeFileSync } from 'node:fs';
import type { DomainId } from '../../../ports/libvirt/daemon.ts';
import type { MonitorTaint } from '../../../ports/libvirt/host.ts';
import { attempt } from '../../../util/steps.ts';
import { readTextIfPresent } from '../../process/find.ts';
import { libvirtRootOf } from './installation.ts';

export function ownTaintFileOf(root: string, uuid: string): string {
  return `${root}/run/libvirt/dwcp-${uuid}.tainted`;
}

export function monitorTaintOf(socket: string, { name, uuid }: DomainId): MonitorTaint {
  const root = libvirtRootOf(socket);
  if (existsSync(ownTaintFileOf(root, uuid))) return 'own';
  const status = readTextIfPresent(`${root}/run/libvirt/qemu/${name}.xml`);
  if (status === '') return 'unknown';
  return status.includes("<taint flag='custom-monitor'/>") ? 'foreign' : 'none';
}

/** After a failure, migrations only warn needlessly. */
export function noteOwnTaint(socket: string, id: DomainId): void {
  attempt(() => {
    if (monitorTaintOf(socket, id) === 'none')
      writeFileSync(ownTaintFileOf(libvirtRootOf(socket), id.uuid), '');
  });
}
