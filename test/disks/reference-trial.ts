/**
 * A program: sends memory that also lies on a disk, while the destination's reads of that disk work,
 * stall, work again and hang. It needs `faulty-storage.cc` preloaded, and prints a `Trial`.
 */
import assert from 'node:assert/strict';
import { readFileSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { launchQemu, openQmp } from '../../src/hypervisors/vmm/launch.ts';
import { createPageSet, createRegion } from '../../src/native.ts';
import { pagesTransferId } from '../../src/protocols/vmm/transfer-ids.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { kill } from '../hypervisors/kill.ts';
import { DIGEST_KEY, pairUp } from '../transports/bulk-pair.ts';
import { MEMORY, writeDisk } from '../transports/storage/shared-disk.ts';
import { until } from '../util/until.ts';
import { CopySource } from './copying.ts';
import { copiedDisk, MIB, makeQcow2, testQemu } from './images.ts';

export interface Batch {
  readonly pages: number;
  readonly referencedPages: number;
  readonly wireBytes: number;
  readonly reads: number;
}
export type Trial = Record<'before' | 'stalled' | 'after' | 'hung', Batch> & {
  readonly wouldHangOnClose: Record<'afterStall' | 'inHang', boolean>;
};

const [directory = '', layout = '', use = ''] = process.argv.slice(2);
/** The file that holds the data at the destination. */
const gated = join(directory, 'disk.gated');
const [gate, reads] = [`${gated}.gate`, `${gated}.reads`];
const file = layout === 'overlay' ? join(directory, 'overlay') : gated;
const memory = { transferId: pagesTransferId(1), epoch: 3, digestKey: DIGEST_KEY };

const source = writeDisk(join(directory, 'source'));
const node = `raw,node-name=disk0,file.driver=file,file.filename=${source}`;
const args = ['-M', 'none', '-display', 'none', '-blockdev', node];
const running = await launchQemu(testQemu(), args, directory);
const qmp = await openQmp({ path: running.qmpPath, onEvent: () => {}, onClose: () => {} });
const pair = await pairUp({ streams: 2, chunkBytes: 2 ** 15 });
pair.source.setCodecPolicy({ kind: 'fixed', codec: 'lz4', level: 1 });

writeFileSync(reads, '');
writeFileSync(file, '');
if (layout === 'raw') truncateSync(file, MEMORY.length);
if (layout === 'overlay') await makeQcow2(file, MEMORY.length, writeDisk(gated));
const copy = await new CopySource(qmp, directory).open(pair, {
  disk: copiedDisk({ format: layout === 'raw' ? 'raw' : 'qcow2', sizeBytes: MEMORY.length }),
  file,
  holds: layout === 'overlay' ? 'unknown' : 'zeros',
});
try {
  await Promise.all([copy.survey(), copy.run('firstPass')]);
  if (use === 'copied') copy.sender.reader.startDeduplication();
  const stop = use === 'shared' ? await shareCopy() : null;
  process.stdout.write(JSON.stringify(await sendMemory()));
  stop?.();
} finally {
  // The QEMU that serves a qcow2 copy cannot close it before its reads end.
  if (layout !== 'raw') rmSync(gate, { force: true });
  await copy.close();
  pair.close();
  qmp.close();
  await kill(running.process);
}

/** Lets the finished copy stand for a disk that both hosts can read. */
async function shareCopy(): Promise<() => void> {
  await copy.close();
  assert.ok(pair.source.storage !== undefined && pair.target.storage !== undefined);
  const offer = pair.target.storage.offer(memory, [...new Set([file, gated])], 1_000);
  offer.allow([file, gated]);
  const stop = pair.source.storage.use(memory, offer.secrets, 2 ** 30);
  return () => {
    stop();
    offer.close();
  };
}

async function sendMemory(): Promise<Trial> {
  const from = createRegion({ name: 'from', sizeBytes: MEMORY.length });
  const to = createRegion({ name: 'to', sizeBytes: MEMORY.length });
  writeFileSync(`/proc/self/fd/${from.fd}`, MEMORY, { flag: 'r+' });
  pair.source.setMaxBandwidth(MIB / 2);
  const receiver = pair.target.receivePages({ ...memory, region: to }, ({ error }) =>
    assert.fail(error),
  );
  let onAcked = (): void => {};
  const sender = pair.source.sendPages({ ...memory, region: from }, (event) =>
    event.type === 'failed' ? assert.fail(event.error) : onAcked(),
  );
  const count = () => ({ referencedBytes: 0, ...sender.counters(), reads: statSync(reads).size });
  let nextPage = 0;
  const send = async (pages: number): Promise<Batch> => {
    const [batch, start] = [createPageSet(MEMORY.length / PAGE_BYTES), count()];
    batch.addRange(nextPage, pages);
    nextPage += pages;
    await new Promise<void>((resolve) => {
      onAcked = resolve;
      sender.send(batch);
    });
    const end = count();
    return {
      pages,
      referencedPages: (end.referencedBytes - start.referencedBytes) / PAGE_BYTES,
      wireBytes: end.wireBytes - start.wireBytes,
      reads: end.reads - start.reads,
    };
  };

  const before = await send(1408);
  writeFileSync(gate, '');
  const { refusedPages } = receiver.counters();
  const stalling = send(64);
  await until(() => receiver.counters().refusedPages > refusedPages, 'a read times out');
  rmSync(gate);
  const stalled = await stalling;
  const after = await send(512);
  const afterStall = copy.writer.wouldHangOnClose();
  writeFileSync(gate, '');
  const hung = await send(64);
  // The read began a moment after its pages' own time limit did.
  if (use === 'copied' && layout !== 'raw')
    await until(() => copy.writer.wouldHangOnClose(), 'the hang is noticed');
  const inHang = copy.writer.wouldHangOnClose();
  assert.ok(readFileSync(`/proc/self/fd/${to.fd}`).equals(MEMORY), 'the memory arrives intact');
  sender.close();
  receiver.close();
  return { before, stalled, after, hung, wouldHangOnClose: { afterStall, inHang } };
}
