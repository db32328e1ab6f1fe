/** Pages whose changes keep their CRC, over real sockets. Memory is judged byte by byte. */

import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { readFileSync, writeSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import {
  createPageSet,
  createRegion,
  digestPages,
  fillRegionWithTestPages,
  joinRegions,
} from '../../src/native.ts';
import type { DigestKey } from '../../src/ports/memory.ts';
import type { CodecPolicy } from '../../src/ports/transport.ts';
import { expandDigests } from '../../src/protocols/migration/digest-runs.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { fc } from '../util/fast-check.ts';
import { changeInFile, hiddenChanges } from '../util/same-crc.ts';
import { DIGEST_KEY, pairUp, someKeys } from './bulk-pair.ts';

const PAGES = 256;
const ALL = [...Array(PAGES).keys()];
const RUNS = { numRuns: 25 };
const somePage = fc.nat(PAGES - 1);

interface Setting {
  readonly policy: CodecPolicy;
  readonly digestKey?: DigestKey;
  readonly isEncrypted?: boolean;
  readonly hasHugePages?: boolean;
}

/** Opens a transfer and completes its first round. */
async function openTransfer(t: TestContext, setting: Setting) {
  const { policy, digestKey, isEncrypted = false, hasHugePages = false } = setting;
  const pair = await pairUp({ streams: 2, keys: isEncrypted ? someKeys() : null });
  pair.source.setCodecPolicy(policy);
  const from = createRegion({ name: 'from', sizeBytes: PAGES * PAGE_BYTES });
  const to = createRegion({ name: 'to', sizeBytes: PAGES * PAGE_BYTES });
  fillRegionWithTestPages(from, 1, 0);
  const events = new EventEmitter();
  const name = { transferId: 1, epoch: 1, ...(digestKey && { digestKey }) };
  const receiver = pair.target.receivePages({ ...name, region: to }, ({ error }) =>
    events.emit('error', error),
  );
  const region = joinRegions([from], { tracksPerHugePage: hasHugePages });
  const sender = pair.source.sendPages({ ...name, region }, (event) =>
    event.type === 'failed' ? events.emit('error', event.error) : events.emit('acked'),
  );
  t.after(() => {
    for (const each of [sender, receiver, pair]) each.close();
  });
  const bytesOf = ({ fd }: { fd: number }) => readFileSync(`/proc/self/fd/${fd}`);
  const send = async (pages: readonly number[]) => {
    const set = createPageSet(PAGES);
    for (const page of pages) set.add(page);
    sender.send(set);
    await once(events, 'acked');
  };
  const assertEqual = () => {
    assert.ok(bytesOf(from).equals(bytesOf(to)), 'memory differs');
    const expected = digestPages(from, 0, PAGES, digestKey);
    assert.ok(
      Buffer.from(expected).equals(expandDigests(receiver.digestTable()(0, PAGES))),
      'digests differ',
    );
  };
  await send(ALL);
  return { from, to, sender, receiver, send, bytesOf, assertEqual };
}

const [RAW, ENCODED] = [{ kind: 'raw' }, { kind: 'adaptive' }] as const;
const SETTINGS: Record<string, Setting> = {
  raw: { policy: RAW, digestKey: DIGEST_KEY },
  encrypted: { policy: RAW, digestKey: DIGEST_KEY, isEncrypted: true },
  encoded: { policy: ENCODED, digestKey: DIGEST_KEY },
  'on huge pages': { policy: RAW, digestKey: DIGEST_KEY, hasHugePages: true },
  'on huge pages without a key': { policy: RAW, hasHugePages: true },
  'encoded without a key': { policy: ENCODED },
};

for (const [name, setting] of Object.entries(SETTINGS)) {
  test(`page changes that leave the CRC unchanged still arrive: ${name}`, async (t) => {
    const { from, send, assertEqual } = await openTransfer(t, setting);
    const writes = fc.array(fc.tuple(somePage, hiddenChanges), { minLength: 1 });
    await fc.assert(
      fc.asyncProperty(writes, async (round) => {
        for (const [page, change] of round) changeInFile(from.fd, page, change);
        await send(ALL);
        assertEqual();
      }),
      RUNS,
    );
  });
}

test('a delta is rejected when its base page has changed but has the same CRC', async (t) => {
  const { from, to, receiver, send, assertEqual } = await openTransfer(t, {
    policy: ENCODED,
    digestKey: DIGEST_KEY,
  });
  await fc.assert(
    fc.asyncProperty(somePage, hiddenChanges, async (page, damage) => {
      const { refusedPages } = receiver.counters();
      changeInFile(to.fd, page, { ...damage, offset: damage.offset % 1024 });
      changeInFile(from.fd, page, { offset: 3000, bytes: Uint8Array.of(1) });
      await send([page]);
      assertEqual();
      assert.equal(receiver.counters().refusedPages, refusedPages + 1);
    }),
    RUNS,
  );
});

test('a page copy is rejected when its original has changed but has the same CRC', async (t) => {
  const { from, to, receiver, send, bytesOf } = await openTransfer(t, {
    policy: ENCODED,
    digestKey: DIGEST_KEY,
  });
  // The sender's index of page contents is lossy, so only some duplicates are sent as copies.
  const half = PAGES / 2;
  const originals = bytesOf(from).subarray(0, half * PAGE_BYTES);
  for (const [page, change] of fc.sample(hiddenChanges, half).entries())
    changeInFile(to.fd, page, change);
  writeSync(from.fd, originals, 0, originals.length, originals.length);
  await send(ALL.slice(half));
  assert.ok(bytesOf(to).subarray(originals.length).equals(originals));
  assert.ok(receiver.counters().refusedPages > 0);
});

test('a transfer without a key has no deltas or page copies', async (t) => {
  const { from, sender, send, bytesOf } = await openTransfer(t, { policy: ENCODED });
  writeSync(from.fd, bytesOf(from), 0, 64 * PAGE_BYTES, 64 * PAGE_BYTES);
  await send(ALL);
  const { deltaPages, duplicatePages } = sender.counters();
  assert.deepEqual([deltaPages, duplicatePages], [0, 0]);
});
