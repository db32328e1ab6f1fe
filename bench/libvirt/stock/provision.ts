/** Everything in which a host of the lab differs from Debian as it ships. */
import { execFileSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { checkout } from '../../harness.ts';
import type { StockHost } from './host.ts';
import { mountedPath, SOURCES } from './software.ts';

/** These would act on the machine's kernel, console or disk. systemd-binfmt even does when it stops. */
const MASKED = [
  ...['systemd-binfmt.service', 'systemd-pstore.service', 'console-getty.service', 'getty.target'],
  ...['debug', 'tracing', 'config'].map((name) => `sys-kernel-${name}.mount`),
  'sys-fs-fuse-connections.mount',
  ...['fstrim', 'e2scrub_all', 'apt-daily', 'apt-daily-upgrade'].map((name) => `${name}.timer`),
];

/** Gives the host its identity, before its first boot. */
export function provision(host: StockHost, all: readonly StockHost[]): void {
  host.write('/etc/hostname', `${host.name}\n`);
  // Debian's installer maps a host's own name to a loopback address.
  const names = all.map((each) => `${each === host ? '127.0.1.1' : each.address} ${each.name}\n`);
  host.write('/etc/hosts', `127.0.0.1 localhost\n${names.join('')}`);
  host.write('/etc/machine-id', `${randomUUID().replaceAll('-', '')}\n`);
  const units = host.file('/etc/systemd/system');
  mkdirSync(units, { recursive: true });
  for (const unit of MASKED) symlinkSync('/dev/null', join(units, unit));
}

/** Makes libvirtd take `directory` for NFS, before the first boot. */
export function pretendNfs(host: StockHost, directory: string): void {
  const library = '/etc/as-nfs.so';
  execFileSync('g++', ['-shared', '-fPIC', '-o', host.file(library), join(SOURCES, 'as-nfs.cc')]);
  host.write(
    '/etc/systemd/system/libvirtd.service.d/lab.conf',
    `[Service]\nEnvironment=LD_PRELOAD=${library} LAB_SHARED=${directory}\n`,
  );
}

/** Puts the mounted checkout on the path, as `npm install --global` would, before the first boot. */
export function linkCheckout(host: StockHost): void {
  const program = mountedPath(join(checkout, 'bin/dwcp.js'));
  const wrapper = `#!/bin/sh\nDWCP_NO_SETUP=1 exec node '${program}' "$@"\n`;
  host.write('/usr/local/bin/dwcp', wrapper, 0o755);
  host.write(
    '/etc/systemd/system.conf.d/lab.conf',
    '[Manager]\nDefaultEnvironment=DWCP_NO_SETUP=1\n',
  );
}
