import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { qemuGuest } from '../../../src/hypervisors/qemu/driver/handle.ts';
import type { QemuGuest } from '../../../src/hypervisors/qemu/guest/guest.ts';
import { RealQemuProcess } from '../../../src/hypervisors/qemu/process.ts';
import { BlockDeviceWatch } from '../../../src/hypervisors/qemu/real/block-watch.ts';
import { fetchDemoQemu } from '../../../src/lab/linux-guest.ts';
import { toPromise } from '../../../src/util/promised.ts';

test("watching has QEMU examine a VM's images only after a change, and only if their storage answers", async (t) => {
  const dataDir = mkdtempSync(join(tmpdir(), 'dwcp-watch-'));
  const [disk, overlay] = [join(dataDir, 'disk.raw'), join(dataDir, 'overlay.qcow2')];
  writeFileSync(disk, Buffer.alloc(2 ** 20));
  const args = [
    ...'-machine pc -accel tcg,tb-size=8 -m 32M -nic none -display none -vga none -S'.split(' '),
    ...['-drive', `id=data,file=${disk},format=raw,if=virtio`],
  ];
  const handle = qemuGuest({ name: 'db', qemu: await fetchDemoQemu(), args });
  const guest = (await handle.open({ dataDir })) as QemuGuest;
  t.after(async () => {
    await toPromise((done) => guest.kill(done));
    rmSync(dataDir, { recursive: true });
  });
  const execute = t.mock.method(RealQemuProcess.prototype, 'execute');
  const examinations = (): number =>
    execute.mock.calls.filter((call) => call.arguments[0] === 'query-block').length;
  const files = async (): Promise<readonly string[]> =>
    (await toPromise<readonly { file: string }[]>((done) => guest.images(done))).map(
      ({ file }) => file,
    );

  assert.deepEqual([await files(), await files(), examinations()], [[disk], [disk], 1]);
  const snapshot = { device: 'data', 'snapshot-file': overlay };
  await toPromise((done) => guest.process.execute('blockdev-snapshot-sync', snapshot, done));
  assert.deepEqual([await files(), await files(), examinations()], [[overlay], [overlay], 2]);

  const watch = new BlockDeviceWatch(guest.process, () => Promise.reject(new Error('it hangs')));
  await assert.rejects(watch.read(), /it hangs/);
  assert.equal(examinations(), 2);
});
