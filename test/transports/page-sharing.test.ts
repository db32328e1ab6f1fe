/** VMs that cross one link send their equal pages once. Uses real sockets and real memory. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { fstatSync, ftruncateSync, readSync, writeSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { sharedFiles } from '../../src/hypervisors/vmm/memory.ts';
import { createPageSet, createRegion, type NativeRegion } from '../../src/native.ts';
import type { PageSendCounters } from '../../src/ports/transport.ts';
import { createNativeBulkTransport } from '../../src/transports/native-bulk.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { DIGEST_KEY, MIB, type Pair, pairUp } from './bulk-pair.ts';

const COMMON = randomBytes(2 * MIB);

test('a VM sends only the pages that no earlier VM has brought, wherever they lie', async (t) => {
  const link = await Link.open(t);
  const first = await link.migrate([COMMON, randomBytes(MIB)]);
  assert.equal(first.counters.sharedBytes, 0);
  const own = randomBytes(MIB);
  const second = await link.migrate([own, COMMON]);
  assert.equal(second.counters.sharedBytes, 2 * MIB);
  assert.ok(second.counters.wireBytes < 1.1 * MIB, `${second.counters.wireBytes}`);
  const third = await link.migrate([COMMON, own]);
  assert.equal(third.counters.sharedBytes, 3 * MIB);
});

test('a page that its first VM has changed since is sent in full', async (t) => {
  const link = await Link.open(t);
  const first = await link.migrate([COMMON]);
  for (let at = 4095; at < COMMON.length; at += 2 * PAGE_BYTES)
    writeSync(first.memory.fd, Uint8Array.of(COMMON.readUInt8(at) ^ 1), 0, 1, at);
  assert.equal((await link.migrate([COMMON])).counters.sharedBytes, MIB);
  assert.equal((await link.migrate([COMMON])).counters.sharedBytes, 2 * MIB);
});

test('a VM that never arrives does not hide the VM that supplied its pages', async (t) => {
  const link = await Link.open(t);
  await link.migrate([COMMON]);
  await link.migrate([COMMON], { lends: false });
  assert.equal((await link.migrate([COMMON])).counters.sharedBytes, 2 * MIB);
});

test('pages are sent in full if their first VM is unreadable or not lent, or the key is wrong', async (t) => {
  const link = await Link.open(t);
  ftruncateSync((await link.migrate([COMMON])).memory.fd, 0);
  assert.equal((await link.migrate([COMMON], { lends: false })).counters.sharedBytes, 0);
  assert.equal((await link.migrate([COMMON])).counters.sharedBytes, 0);
  const key = randomBytes(32).toString('hex');
  for (let vm = 0; vm < 2; vm += 1)
    assert.equal((await link.migrate([COMMON], { key })).counters.sharedBytes, 0);
});

test('a later round refers to no other VM, so that the downtime cannot depend on one', async (t) => {
  const link = await Link.open(t);
  await link.migrate([COMMON]);
  const { counters } = await link.migrate([randomBytes(2 * MIB)], { secondRound: COMMON });
  assert.equal(counters.sharedBytes, 0);
});

test('the latest VMs are found after more than a link remembers', async (t) => {
  const link = await Link.open(t);
  const pages = Array.from({ length: 70 }, () => randomBytes(PAGE_BYTES));
  for (const page of pages) await link.migrate([page]);
  assert.equal((await link.migrate(pages)).counters.sharedBytes, 63 * PAGE_BYTES);
});

test('a host with the switch off neither lends nor refers', (t) => {
  const transport = createNativeBulkTransport({ sharePages: false });
  t.after(() => transport.close());
  const link = transport.openLink({ peer: 'b', windowBytes: MIB, chunkBytes: MIB });
  assert.equal(link.pageSharing, undefined);
});

interface Options {
  readonly lends?: boolean;
  readonly key?: string;
  /** What the VM has written by its second round. */
  readonly secondRound?: Buffer;
}

class Link {
  readonly #pair: Pair;
  readonly #regions: NativeRegion[] = [];

  static async open(t: TestContext): Promise<Link> {
    const link = new Link(await pairUp({ streams: 2 }));
    t.after(() => {
      for (const each of [link.#pair, ...link.#regions]) each.close();
    });
    return link;
  }

  constructor(pair: Pair) {
    this.#pair = pair;
    pair.source.setCodecPolicy({ kind: 'adaptive' });
  }

  /** Sends one VM, and checks that it has arrived whole. */
  async migrate(parts: readonly Buffer[], { lends = true, key, secondRound }: Options = {}) {
    const { source, target } = this.#pair;
    const image = Buffer.concat(parts);
    const [from, memory] = [this.#createRegion(image.length), this.#createRegion(image.length)];
    const name = { transferId: this.#regions.length, epoch: 1, digestKey: DIGEST_KEY };
    assert.ok(source.pageSharing && target.pageSharing);
    const { ino } = fstatSync(memory.fd);
    const ranges = sharedFiles(process.pid).filter(({ inode }) => inode === ino);
    if (lends) target.pageSharing.lend(name.transferId, { pid: process.pid, ranges });
    source.pageSharing.use(name.transferId, key ?? target.pageSharing.key);

    let onAcked: (counters: PageSendCounters) => void = () => {};
    const receiver = target.receivePages({ ...name, region: memory }, ({ error }) =>
      assert.ifError(error),
    );
    const sender = source.sendPages({ ...name, region: from }, (event) =>
      event.type === 'failed' ? assert.ifError(event.error) : onAcked(event.counters),
    );
    const send = (content: Buffer): Promise<PageSendCounters> => {
      writeSync(from.fd, content, 0, content.length, 0);
      const pages = createPageSet(content.length / PAGE_BYTES);
      pages.addAll();
      sender.send(pages);
      return new Promise((resolve) => {
        onAcked = resolve;
      });
    };
    let counters = await send(image);
    if (secondRound !== undefined) counters = await send(secondRound);
    for (const each of [sender, receiver]) each.close();

    const arrived = Buffer.alloc(image.length);
    readSync(memory.fd, arrived, 0, arrived.length, 0);
    assert.ok(arrived.equals(secondRound ?? image), 'the memory has arrived whole');
    return { counters, memory };
  }

  #createRegion(sizeBytes: number): NativeRegion {
    const region = createRegion({ name: 'ram', sizeBytes });
    this.#regions.push(region);
    return region;
  }
}
