/** Sends memory that also lies on a disk, over a link that is slow enough for references to pay. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { closeSync, fsyncSync, openSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { createPageSet, createRegion, digestPages } from '../../../src/native.ts';
import type {
  CodecPolicy,
  PageSendCounters,
  SharedStorageOffer,
} from '../../../src/ports/transport.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { DIGEST_KEY, MIB, pairUp } from '../bulk-pair.ts';

export const MEMORY: Buffer = randomBytes(8 * MIB);
const PAGES = MEMORY.length / PAGE_BYTES;
const TRANSFER = { transferId: 7, epoch: 1 };
/** The whole memory would take 16 s, which leaves a busy machine time to index the disk. */
const SLOW_BYTES_PER_SEC = MIB / 2;

export function writeDisk(file: string, bytes: Uint8Array = MEMORY, offset: number = 0): string {
  const fd = openSync(file, 'w');
  writeSync(fd, bytes, 0, bytes.length, offset);
  fsyncSync(fd);
  closeSync(fd);
  return file;
}

/** Returns the path of a library to preload; see `faulty-storage.cc`. */
export function buildFaultyStorage(directory: string): string {
  const library = join(directory, 'faulty-storage.so');
  const source = 'test/transports/storage/faulty-storage.cc';
  execFileSync('c++', ['-shared', '-fPIC', '-o', library, source, '-ldl']);
  return library;
}

export interface Trial {
  readonly sourceFile: string;
  readonly destinationFile?: string;
  readonly policy?: CodecPolicy;
  readonly indexBytesMax?: number;
  /** By default long enough for any disk that works. */
  readonly timeoutMs?: number;
  /** By default the destination's file is allowed from the start. */
  readonly allow?: (offer: SharedStorageOffer, sent: PageSendCounters) => void;
  /** Lifts the bandwidth limit, once the test has seen what it needs the slow link for. */
  readonly isEnough?: (sent: PageSendCounters, refusedPages: number) => boolean;
  /** Sends all pages a second time. */
  readonly rounds?: 1 | 2;
}

export interface Sent extends Required<PageSendCounters> {
  readonly refusedPages: number;
}

/** Resolves with the counters after each round. Rejects unless the memory arrives intact. */
export async function sendMemory(trial: Trial): Promise<readonly [Sent, ...Sent[]]> {
  const { sourceFile, destinationFile = sourceFile, indexBytesMax = 2 ** 30 } = trial;
  const { source, target, close } = await pairUp({ streams: 2, chunkBytes: 2 ** 15 });
  assert.ok(source.storage !== undefined && target.storage !== undefined);
  const from = createRegion({ name: 'from', sizeBytes: MEMORY.length });
  const to = createRegion({ name: 'to', sizeBytes: MEMORY.length });
  writeSync(from.fd, MEMORY, 0, MEMORY.length, 0);
  source.setCodecPolicy(trial.policy ?? { kind: 'fixed', codec: 'lz4', level: 1 });
  source.setMaxBandwidth(SLOW_BYTES_PER_SEC);
  const offer = target.storage.offer(TRANSFER, [destinationFile], trial.timeoutMs ?? 60_000);
  if (trial.allow === undefined) offer.allow([destinationFile]);
  const secrets = { [sourceFile]: offer.secrets[destinationFile] ?? '' };
  const stop = source.storage.use(TRANSFER, secrets, indexBytesMax);
  const transfer = { ...TRANSFER, digestKey: DIGEST_KEY };
  const receiver = target.receivePages({ ...transfer, region: to }, ({ error }) =>
    assert.fail(error),
  );
  let onAcked = (): void => {};
  const sender = source.sendPages({ ...transfer, region: from }, (event) =>
    event.type === 'failed' ? assert.fail(event.error) : onAcked(),
  );
  const watch = setInterval(() => {
    const sent = sender.counters();
    trial.allow?.(offer, sent);
    if (trial.isEnough?.(sent, receiver.counters().refusedPages)) source.setMaxBandwidth(0);
  }, 5);
  const round = async (): Promise<Sent> => {
    // The slices of a round need not come in order, as when libvirt answers out of order.
    const slices = [createPageSet(PAGES), createPageSet(PAGES)] as const;
    slices[0].add(1);
    slices[1].addAll();
    slices[1].exclude(slices[0]);
    await new Promise<void>((resolve) => {
      let left: number = slices.length;
      onAcked = () => void (--left === 0 && resolve());
      for (const slice of slices) sender.send(slice);
    });
    assert.deepEqual(digestPages(to, 0, PAGES), digestPages(from, 0, PAGES));
    const written = createPageSet(PAGES);
    receiver.takeWrittenChunks(written);
    assert.equal(written.size(), PAGES);
    source.setMaxBandwidth(0);
    return { ...(sender.counters() as Sent), refusedPages: receiver.counters().refusedPages };
  };
  try {
    return trial.rounds === 2 ? [await round(), await round()] : [await round()];
  } finally {
    clearInterval(watch);
    stop();
    offer.close();
    sender.close();
    receiver.close();
    close();
    from.close();
    to.close();
  }
}
