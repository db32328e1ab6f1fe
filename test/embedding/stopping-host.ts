/**
 * An embedding program that stops both of its nodes in the middle of a migration, and should then
 * exit by itself.
 */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { first, firstValueFrom } from 'rxjs';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import { saveNodeIdentity } from '../../src/identity/files.ts';
import { memoryGuest, qemuGuest, startNode } from '../../src/index.ts';
import { until } from '../util/until.ts';

const [, , directory = '', kind = ''] = process.argv;
const host = '127.0.0.1';
const qemu = JSON.parse(execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8' }));
const authority = await createAuthority();

async function start(id: string, peer: string, port: number) {
  const identity = saveNodeIdentity(join(directory, id), await issueNodeIdentity(authority, id));
  const dataDir = join(directory, id, 'data');
  const peers = [{ id: peer, host, port }];
  return startNode({ id, identity, dataDir, peers, qemu, listen: { host, port: 0 } });
}

function guest() {
  if (kind === 'memory') return memoryGuest({ name: 'vm', memoryBytes: 2 ** 24 });
  const noise = join(directory, 'noise.bin');
  writeFileSync(noise, randomBytes(2 ** 24));
  const filled =
    kind === 'disk'
      ? ['-drive', `if=virtio,format=raw,file=${noise}`]
      : ['-device', `loader,file=${noise},addr=0x1000000,force-raw=on`];
  const args = ['-m', '64M', '-S', '-nodefaults', '-display', 'none', ...filled];
  return qemuGuest({ name: 'vm', qemu, args });
}

const b = await start('b', 'a', 1);
const a = await start('a', 'b', b.address.controlPort);
// A start waits only seconds for the log, and the first election is slow on a slow disk.
await until(() => a.group().leader !== null, 'a leader');
await a.adopt(guest());
const slowly = { to: 'b', maxBandwidth: 2 ** 18, disks: 'copy' } as const;
const migration = a.migrate('vm', { ...slowly, allowPostcopy: kind === 'stream' });
await firstValueFrom(migration.progress$.pipe(first(({ wireBytes }) => wireBytes > 0)));
await Promise.all([a.stop(), b.stop()]);
console.log(await migration.done.catch(({ code }) => code));
