/**
 * Shared setup for tests of zero-copy RDMA, in which the NIC writes straight from one region to
 * another.
 */

import assert from 'node:assert/strict';
import {
  createPageSet,
  createRegion,
  digestPages,
  fillRegionWithTestPages,
  type NativeRegion,
} from '../../src/native.ts';
import type { PageReceiver, PageSendCounters, PageSender } from '../../src/ports/transport.ts';
import { expandDigests } from '../../src/protocols/migration/digest-runs.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { DIGEST_KEY, type Pair, type PairOptions, pairUp } from '../transports/bulk-pair.ts';
import { until } from '../util/until.ts';
import { RDMA_ADDRESS } from './device.ts';

/**
 * Transfers a region in which every fourth page is zero into a region prefilled with other data.
 */
export class ZeroCopyTransfer {
  readonly from: NativeRegion;
  readonly to: NativeRegion;
  readonly receiver: PageReceiver;
  readonly sender: PageSender;
  #acked: ((counters: PageSendCounters) => void) | null = null;
  #failed: (error: Error) => void = () => {};

  static open(pair: Pair, sizeBytes: number, isFilled = true): ZeroCopyTransfer {
    return new ZeroCopyTransfer(pair, sizeBytes, isFilled);
  }

  private constructor(pair: Pair, sizeBytes: number, isFilled: boolean) {
    this.from = createRegion({ name: 'from', sizeBytes });
    this.to = createRegion({ name: 'to', sizeBytes });
    if (isFilled) {
      fillRegionWithTestPages(this.from, 1, 4);
      fillRegionWithTestPages(this.to, 2, 0);
    }
    const name = { transferId: 42, epoch: 1, isZeroCopy: true };
    this.receiver = pair.target.receivePages(
      { ...name, digestKey: DIGEST_KEY, region: this.to },
      (event) => {
        this.#failed(event.error);
      },
    );
    this.sender = pair.source.sendPages(
      { ...name, digestKey: DIGEST_KEY, region: this.from },
      (event) => {
        if (event.type === 'failed') this.#failed(event.error);
        else this.#acked?.(event.counters);
      },
    );
  }

  /** Sends everything, or these pages. */
  send(pages?: readonly number[]): Promise<PageSendCounters> {
    const set = createPageSet(this.from.sizeBytes / PAGE_BYTES);
    if (pages === undefined) set.addAll();
    else for (const page of pages) set.add(page);
    return new Promise((resolve, reject) => {
      this.#acked = resolve;
      this.#failed = reject;
      this.sender.send(set);
    });
  }

  assertEqual(): void {
    const pages = this.from.sizeBytes / PAGE_BYTES;
    const source = Buffer.from(digestPages(this.from, 0, pages));
    assert.ok(source.equals(digestPages(this.to, 0, pages)), 'memory differs');
    const keyed = Buffer.from(digestPages(this.from, 0, pages, DIGEST_KEY));
    assert.ok(keyed.equals(expandDigests(this.receiver.digestTable()(0, pages))), 'digests differ');
  }

  close(): void {
    this.sender.close();
    this.receiver.close();
  }
}

/** Waits until every source stream has been granted access to the target's region. */
export async function granted(pair: Pair): Promise<void> {
  const { length } = pair.streams;
  await until(() => pair.source.counters().rdma.directStreams === length);
}

/** Waits for the queue pairs, which are set up after their streams have joined. */
export async function upgraded({ source, target }: Pair, streams: number): Promise<void> {
  await until(() => [source, target].every((end) => end.counters().rdma.streams === streams));
}

export async function zeroCopyPair(options: Partial<PairOptions> = {}): Promise<Pair> {
  const pair = await pairUp({
    streams: 2,
    host: RDMA_ADDRESS ?? '',
    rdma: 'require',
    rdmaZeroCopy: true,
    ...options,
  });
  await upgraded(pair, pair.streams.length);
  return pair;
}
