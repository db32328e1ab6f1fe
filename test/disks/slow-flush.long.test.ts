/**
 * An NBD flush may take minutes while QEMU runs, but times out if QEMU stops responding. The test
 * mostly sleeps.
 */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { freeze } from '../../src/hypervisors/process/control.ts';
import { launchQemu, openQmp } from '../../src/hypervisors/vmm/launch.ts';
import { DiskImage } from '../../src/native.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import { toPromise } from '../../src/util/promised.ts';
import { kill } from '../hypervisors/kill.ts';

const SIZE_BYTES = 2 ** 20;
const qemu = JSON.parse(
  execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8', timeout: 300_000 }),
) as QemuBinary;

/** Exports a disk on which `io` can hold requests back. */
async function serve(t: TestContext) {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-flush-'));
  const path = join(directory, 'nbd');
  const drive = `if=none,id=d,node-name=disk,driver=raw,file.driver=blkdebug,file.image.driver=null-co,size=${SIZE_BYTES}`;
  const args = ['-machine', 'none', '-nodefaults', '-display', 'none', '-drive', drive];
  const { process, qmpPath } = await launchQemu(qemu, args, directory);
  t.after(() => kill(process).then(() => rmSync(directory, { recursive: true })));
  const qmp = await openQmp({ path: qmpPath, onEvent: () => {}, onClose: () => {} });
  t.after(() => qmp.close());
  await qmp.ask('nbd-server-start', { addr: { type: 'unix', data: { path } } });
  await qmp.ask('block-export-add', { type: 'nbd', id: 'e', 'node-name': 'disk', writable: true });
  const image = new DiskImage(SIZE_BYTES, undefined, path, 'disk');
  t.after(() => image.close({ flushes: false }).catch(() => {}));
  const io = (line: string) =>
    qmp.ask('human-monitor-command', { 'command-line': `qemu-io d "${line}"` });
  return { process, image, io };
}

test("a disk flush times out if QEMU is unresponsive, but keeps waiting if QEMU's storage is only slow", async (t) => {
  const [slow, frozen] = [await serve(t), await serve(t)];
  await slow.io('break flush_to_os held');
  const flushed = slow.image.flush().then(() => 'flushed', String);
  await toPromise<void>((done) => freeze(frozen.process, done));
  await assert.rejects(frozen.image.flush(), { code: 'ERR_DWCP_STORAGE' });
  // The kernel rounds long time-outs up by some seconds.
  await delay(4_000);
  assert.equal(await Promise.race([flushed, delay(0, 'waiting')]), 'waiting');
  await slow.io('resume held');
  assert.equal(await flushed, 'flushed');
});
