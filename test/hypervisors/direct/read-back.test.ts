/** The destination of the direct path reads its RAM back, over a real link. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { writeSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { nativePageOperations as host } from '../../../src/hypervisors/pages/operations.ts';
import { ArrivingMemory } from '../../../src/hypervisors/vmm/direct/arriving.ts';
import { createPageSet, createRegion, digestPages } from '../../../src/native.ts';
import type { IncomingOptions } from '../../../src/ports/hypervisor.ts';
import type { Digests } from '../../../src/ports/memory.ts';
import { expandDigests } from '../../../src/protocols/migration/digest-runs.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { toPromise } from '../../../src/util/promised.ts';
import { DIGEST_KEY, pairUp } from '../../transports/bulk-pair.ts';

const PAGES = 3000;
const [DATA_PAGE, ZERO_PAGE] = [2100, 2900];

/** All pages have arrived once, and the source has had the RAM compared. */
async function compared(t: TestContext, damagedPage?: number, touchedPage?: number) {
  const pair = await pairUp({ streams: 1 });
  const from = createRegion({ name: 'from', sizeBytes: PAGES * PAGE_BYTES });
  const region = createRegion({ name: 'to', sizeBytes: PAGES * PAGE_BYTES });
  writeSync(from.fd, randomBytes(2500 * PAGE_BYTES));
  const transfer = { transferId: 1, epoch: 1, digestKey: DIGEST_KEY };
  const options = { ...transfer, link: pair.target, description: { name: 'vm' } };
  const ram = { host, region, isTouchedByQemu: (page: number) => page === touchedPage };
  const memory = new ArrivingMemory(ram, options as unknown as IncomingOptions, 1);
  let onSent = (): void => {};
  const sender = pair.source.sendPages({ ...transfer, profile: 'v3', region: from }, () =>
    onSent(),
  );
  t.after(() => {
    for (const each of [sender, memory, from]) each.close();
    return pair.close();
  });
  const send = (firstPage: number, pageCount: number) =>
    new Promise<void>((resolve) => {
      const pages = createPageSet(PAGES);
      pages.addRange(firstPage, pageCount);
      onSent = resolve;
      sender.send(pages);
    });
  const damage = (page: number) => writeSync(region.fd, 'damaged', page * PAGE_BYTES);
  await send(0, PAGES);
  if (damagedPage !== undefined) damage(damagedPage);
  const digests = await toPromise<Digests>((done) => memory.digests(0, PAGES, done));
  const isEqual =
    Buffer.compare(expandDigests(digests), digestPages(from, 0, PAGES, DIGEST_KEY)) === 0;
  const finish = () => toPromise<void>((done) => memory.finishReceiving(done));
  return { isEqual, send, damage, finish };
}

const damageIn = (page: number) => ({
  code: 'ERR_DWCP_VERIFY_FAILED',
  message: new RegExp(`page ${page}$`),
});

test('a page that was damaged after it landed differs, and is good once it is sent again', async (t) => {
  const { isEqual, send, finish } = await compared(t, DATA_PAGE);
  assert.equal(isEqual, false);
  await send(DATA_PAGE, 1);
  await finish();
});

test('damage that is not repaired fails the load, even in a page that QEMU has touched', async (t) => {
  const { finish } = await compared(t, DATA_PAGE, DATA_PAGE);
  await assert.rejects(finish(), damageIn(DATA_PAGE));
});

for (const page of [DATA_PAGE, ZERO_PAGE]) {
  test(`page ${page}, which arrives after the comparison, is read back too`, async (t) => {
    t.mock.method(host, 'after', () => {});
    const { isEqual, send, damage, finish } = await compared(t);
    assert.ok(isEqual);
    await send(0, PAGES);
    damage(page);
    await assert.rejects(finish(), damageIn(page));
  });
}

test("QEMU's own write to one of the last pages is no damage", async (t) => {
  const { send, damage, finish } = await compared(t, undefined, DATA_PAGE);
  await send(DATA_PAGE, 1);
  damage(DATA_PAGE);
  await finish();
});
