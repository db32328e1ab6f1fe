/** Everything in which a host of the lab differs from Debian as it ships. */
import { execFileSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { checkout } from '../../../src/util/checkout.ts';
import { type LabHost, SOCKET } from './host.ts';
import { mountedPath, SOURCES } from './software.ts';

const UNITS = '/etc/systemd/system';
const GUARD_STAND_IN = `${UNITS}/dwcp-guard.service.d/stand-in.conf`;
/** These would act on the machine's kernel, console or disk. systemd-binfmt even does when it stops. */
const MASKED = [
  ...['systemd-binfmt.service', 'systemd-pstore.service', 'console-getty.service', 'getty.target'],
  ...['debug', 'tracing', 'config'].map((name) => `sys-kernel-${name}.mount`),
  'sys-fs-fuse-connections.mount',
  ...['fstrim', 'e2scrub_all', 'apt-daily', 'apt-daily-upgrade'].map((name) => `${name}.timer`),
];

/** Gives the host its identity, before its first boot. */
export function provision(host: LabHost, all: readonly LabHost[]): void {
  host.write('/etc/hostname', `${host.name}\n`);
  // Debian's installer maps a host's own name to a loopback address.
  const names = all.map((each) => `${each === host ? '127.0.1.1' : each.address} ${each.name}\n`);
  host.write('/etc/hosts', `127.0.0.1 localhost\n${names.join('')}`);
  host.write('/etc/machine-id', `${randomUUID().replaceAll('-', '')}\n`);
  exposeDaemon(host);
  // A container shares this machine's kernel, so its guard gets a watchdog that resets nothing.
  host.write(GUARD_STAND_IN, '[Service]\nEnvironment=DWCP_GUARD_STAND_IN_MS=10000\n');
  for (const unit of MASKED) symlinkSync('/dev/null', host.file(`${UNITS}/${unit}`));
}

/** Serves `host.uri` by a proxy, where real hosts would use ssh. */
function exposeDaemon(host: LabHost): void {
  const socket = `ListenStream=${new URL(host.uri).host}\nFreeBind=yes\nNoDelay=yes`;
  host.write(`${UNITS}/lab-proxy.socket`, `[Socket]\n${socket}\n`);
  const proxy = `/lib/systemd/systemd-socket-proxyd ${SOCKET}`;
  host.write(`${UNITS}/lab-proxy.service`, `[Service]\nExecStart=${proxy}\n`);
  host.write(`${UNITS}/sockets.target.d/lab.conf`, '[Unit]\nWants=lab-proxy.socket\n');
}

/** Makes libvirtd take `directory` for NFS, before the first boot. */
export function fakeNfsMount(host: LabHost, directory: string): void {
  const library = '/etc/as-nfs.so';
  execFileSync('g++', ['-shared', '-fPIC', '-o', host.file(library), join(SOURCES, 'as-nfs.cc')]);
  host.write(
    `${UNITS}/libvirtd.service.d/lab.conf`,
    `[Service]\nEnvironment=LD_PRELOAD=${library} LAB_SHARED=${directory}\n`,
  );
}

/** Puts the mounted checkout on the path, as `npm install --global` would, before the first boot. */
export function linkCheckout(host: LabHost): void {
  const program = mountedPath(join(checkout, 'bin/dwcp.js'));
  const wrapper = `#!/bin/sh\nDWCP_NO_SETUP=1 exec node '${program}' "$@"\n`;
  host.write('/usr/local/bin/dwcp', wrapper, 0o755);
  host.write(
    '/etc/systemd/system.conf.d/lab.conf',
    '[Manager]\nDefaultEnvironment=DWCP_NO_SETUP=1\n',
  );
}
