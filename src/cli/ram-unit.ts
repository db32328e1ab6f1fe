/** The systemd unit that mounts the tmpfs for domains' shared RAM. The agent itself mounts nothing. */

import { dirname, join } from 'node:path';
import { LIBVIRT_DAEMON_NAMES } from '../hypervisors/libvirt/real/installation.ts';

export const RAM_TMPFS_UNIT = 'dwcp-ram.service';

/** The script that mounts the tmpfs, which is beside `bin/dwcp.js`. */
export function tmpfsMountScriptPath(program: string): string {
  return join(dirname(program), 'mount-ram.sh');
}

/**
 * The unit does not stay active, so it runs again whenever libvirt or the agent starts. That covers
 * a libvirt that is installed later, and a change of `memory_backing_dir`.
 */
export function ramTmpfsUnitFiles(quotedScript: string): Readonly<Record<string, string>> {
  const services = LIBVIRT_DAEMON_NAMES.map((daemon) => `${daemon}.service`);
  const dependentUnits = [...services, ...LIBVIRT_DAEMON_NAMES.map((daemon) => `${daemon}.socket`)];
  const unit = `[Unit]
Description=tmpfs for the shared RAM of libvirt's domains
ConditionPathIsDirectory=/var/lib/libvirt/qemu
After=local-fs.target remote-fs.target
Before=${services.join(' ')} dwcp.service
StartLimitIntervalSec=0

[Service]
Type=oneshot
ExecStart=/bin/sh ${quotedScript}
SyslogIdentifier=dwcp-ram
TimeoutStartSec=60
`;
  const dropIns = dependentUnits.map((name) => [
    `${name}.d/dwcp-ram.conf`,
    `[Unit]\nWants=${RAM_TMPFS_UNIT}\n`,
  ]);
  return { [RAM_TMPFS_UNIT]: unit, ...Object.fromEntries(dropIns) };
}
