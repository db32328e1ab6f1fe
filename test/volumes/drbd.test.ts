/** Which DRBD devices lie beneath a volume in a made-up sysfs, and whether their settings are safe. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { after, test } from 'node:test';
import {
  refuseUnsafeReplicas,
  warnOfUnidentifiedDevices,
} from '../../src/actors/volumes/replicas.ts';
import { drbdMinorsBeneath } from '../../src/hypervisors/vmm/volumes/drbd.ts';
import { realVolumeHost } from '../../src/hypervisors/vmm/volumes/host.ts';
import type { StoredSpec } from '../../src/ports/vms.ts';
import { drbdFlaw } from '../../src/protocols/volumes/drbd.ts';
import { toPromise } from '../../src/util/promised.ts';
import { runSteps, type Steps } from '../../src/util/steps.ts';

const root = fs.mkdtempSync(join(tmpdir(), 'dwcp-drbd-'));
after(() => fs.rmSync(root, { recursive: true }));
const host = realVolumeHost();
const run = <T>(steps: Steps<T>): Promise<T> =>
  toPromise((done) => runSteps(host.clock, steps, done));

function link(path: string, deviceName: string): void {
  fs.mkdirSync(dirname(join(root, path)), { recursive: true });
  fs.symlinkSync(join(root, 'block', deviceName), join(root, path));
}

function addDevice(name: string, number: string, slaves: readonly string[] = []): void {
  fs.mkdirSync(join(root, 'block', name), { recursive: true });
  fs.writeFileSync(join(root, 'block', name, 'dev'), `${number}\n`);
  link(`dev/block/${number}`, name);
  for (const slave of slaves) link(`block/${name}/slaves/${slave}`, slave);
}

test('DRBD is found beneath LVM, RAID and a partition, and in any device of a Btrfs', async () => {
  addDevice('sda', '8:0');
  addDevice('sdb', '8:16');
  addDevice('drbd3', '147:3', ['sda']);
  addDevice('md0', '9:0', ['drbd3']);
  addDevice('md0/md0p1', '259:0');
  fs.writeFileSync(join(root, 'block/md0/md0p1/partition'), '1\n');
  addDevice('dm-0', '253:0', ['md0']);
  for (const member of ['sdb', 'dm-0']) link(`fs/btrfs/uuid/devices/${member}`, member);
  for (const device of ['147:3', '9:0', '259:0', '253:0', '8:16'])
    assert.deepEqual(await drbdMinorsBeneath([device], root), [3], device);
  assert.deepEqual(await drbdMinorsBeneath(['8:0'], root), []);
});

function shownResource(minor: number, options: string, net = ''): string {
  const connection = `    connection {\n        net {\n            ${net}\n        }\n    }\n`;
  const volume = `        volume 0 {\n            device\t\t\tminor ${minor};\n        }\n`;
  return `resource "r${minor}" {\n    options {\n        ${options}\n    }\n    _this_host {\n${volume}    }\n${connection}${connection}}\n`;
}

test('only a synchronous resource of DRBD 9 with a majority for a quorum is safe', () => {
  const shown = [
    shownResource(10, 'quorum\tmajority;'),
    shownResource(1, 'quorum-minimum-redundancy\t2;'),
    shownResource(2, 'quorum\t1;'),
    shownResource(3, 'quorum\t2;'),
    shownResource(4, 'quorum\tall;', 'protocol\tA;'),
  ].join('\n');
  const flawOf = (minor: number): string => drbdFlaw(minor, { version: '9.2.8', shown }) ?? 'none';
  assert.deepEqual([10, 3].map(flawOf), ['none', 'none']);
  assert.match(flawOf(1), /quorum is off/);
  assert.match(flawOf(2), /no majority of its 3 nodes/);
  assert.match(flawOf(4), /protocol A/);
  assert.match(flawOf(5), /does not tell/);
  assert.match(drbdFlaw(10, { version: '9.2.8', shown: null }) ?? '', /does not tell/);
  assert.equal(drbdFlaw(10, { version: '8.4.11', shown }), 'DRBD 8.4.11 has no quorum');
});

test('protect refuses DRBD under any name, and names another device without an identity', async (t) => {
  const specWith = (disk: string): StoredSpec => {
    const args = ['-drive', `file=${disk},format=raw`];
    return { kind: 'qemu', args, sharedDisks: [disk], localDisks: [] };
  };
  // Neither node has a device behind it, and nothing opens them.
  const [replica, other, image] = [join(root, 'replica'), join(root, 'other'), join(root, 'image')];
  if (spawnSync('mknod', [replica, 'b', '147', '99999']).status !== 0) return t.skip('needs root');
  spawnSync('mknod', [other, 'b', '60', '99999']);
  fs.writeFileSync(image, 'data');
  await assert.rejects(run(refuseUnsafeReplicas(host, 'db', specWith(replica))), {
    code: 'ERR_DWCP_UNSUPPORTED',
    message: /"db" cannot be protected: its disk .*replica is replicated by drbd99999/,
  });
  await run(refuseUnsafeReplicas(host, 'db', specWith(other)));
  const warningsFor = (disk: string) =>
    run(warnOfUnidentifiedDevices(host, 'db', specWith(disk), null));
  assert.match((await warningsFor(other)).join(), /other of db has no identity/);
  assert.deepEqual(await warningsFor(image), []);
});
