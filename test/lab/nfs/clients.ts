/** The lab's NFS server at the switch, and hosts that are each a client with its own cache, locks and lease. */
import { execFileSync } from 'node:child_process';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Host } from '../../util/hosts/host.ts';
import { ip, SWITCH } from '../../util/hosts/switch.ts';

/** Where the test sees the server's files. */
export const EXPORTED: string = join(tmpdir(), 'export');

export function serveNfs(leaseSec: number): void {
  execFileSync('sh', ['test/lab/nfs/serve.sh', EXPORTED, `${leaseSec}`], { stdio: 'inherit' });
}

export async function mountNfs(host: Host, directory: string): Promise<void> {
  // The server tells its clients apart by their host names.
  const mount = `hostname "$0" && mkdir "$1" && mount -i -t nfs4 -o vers=4.2,addr=$2,clientaddr=$3 $2:/ "$1"`;
  const values = [host.name, directory, SWITCH.address, host.address];
  await host.run('unshare', '--uts', 'sh', '-c', mount, ...values);
}

/** A client that loses its network while it has the mount waits for ever, and so would this lab. */
export async function unmountNfs(host: Host, directory: string): Promise<void> {
  setCable(host, 'up');
  host.ip('xfrm policy flush');
  const unmount = 'for try in $(seq 120); do umount -i "$0" 2>/dev/null && break; sleep 1; done';
  await host.run('sh', '-c', unmount, directory);
}

/** The one cable carries the host's links and its storage. */
export function setCable(host: Host, state: 'up' | 'down'): void {
  ip([`link set ${host.port} ${state}`]);
}
