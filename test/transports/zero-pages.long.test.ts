/** The unused RAM of a large VM arrives as pages of zeros, which must cost neither host a table entry. */
import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { writeSync } from 'node:fs';
import { test } from 'node:test';
import { anonymousBytes } from '../../bench/migration/private-memory.ts';
import { createPageSet, createRegion, digestPages, joinRegions } from '../../src/native.ts';
import { expandDigests } from '../../src/protocols/migration/digest-runs.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { pairUp } from './bulk-pair.ts';

const PART_PAGES = 2 ** 13;
/** The source maps one small file again and again, which makes 16 GiB. */
const PARTS = 512;
const PAGES = PARTS * PART_PAGES;
const DIGEST_KEY = '0123456789abcdef'.repeat(2);

test('zero pages use no memory, and their digests are updated when they change', async (t) => {
  const pair = await pairUp({ streams: 2 });
  const zeros = createRegion({ name: 'zeros', sizeBytes: PART_PAGES * PAGE_BYTES });
  const from = joinRegions(Array(PARTS).fill(zeros));
  const to = createRegion({ name: 'to', sizeBytes: from.sizeBytes });
  const events = new EventEmitter();
  const name = { transferId: 1, epoch: 1, digestKey: DIGEST_KEY };
  const receiver = pair.target.receivePages({ ...name, region: to, isEmpty: true }, ({ error }) =>
    events.emit('error', error),
  );
  const sender = pair.source.sendPages({ ...name, region: from }, (event) =>
    event.type === 'failed' ? events.emit('error', event.error) : events.emit('acked'),
  );
  t.after(() => {
    for (const each of [sender, receiver, pair, from, to, zeros]) each.close();
  });
  const pages = createPageSet(PAGES);
  const send = async () => {
    sender.send(pages);
    pages.clear();
    await once(events, 'acked');
  };

  const before = anonymousBytes(process.pid);
  pages.addAll();
  await send();
  // A version and a digest for each page would take 64 MiB.
  const grownMiB = (anonymousBytes(process.pid) - before) / 2 ** 20;
  assert.ok(grownMiB < 24, `${grownMiB} MiB`);

  for (const byte of [1, 0, 2]) {
    writeSync(zeros.fd, Uint8Array.of(byte), 0, 1, 7 * PAGE_BYTES);
    pages.add(7);
    await send();
    const expected = Buffer.from(digestPages(from, 0, 16, DIGEST_KEY));
    assert.ok(expected.equals(expandDigests(receiver.digestTable()(0, 16))));
    assert.ok(expected.equals(digestPages(to, 0, 16, DIGEST_KEY)));
  }
});
