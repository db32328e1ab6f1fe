/** Pages that are written into a process's shared RAM from outside, as into a destination QEMU. */
import assert from 'node:assert/strict';
import { fstatSync, writeSync } from 'node:fs';
import { test } from 'node:test';
import { sharedFiles } from '../../src/hypervisors/vmm/memory.ts';
import { createPageSet, createRegion, digestPages, openProcessRam } from '../../src/native.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { pairUp } from './bulk-pair.ts';

const PAGES = 8192;
const DIGEST_KEY = '0123456789abcdef'.repeat(2);

for (const firstPage of [0, 3]) {
  test(`zero pages clear old data in shared RAM and allocate no hole, from page ${firstPage} of its file`, async (t) => {
    const pair = await pairUp({ streams: 2 });
    // Equal names, because only the inode tells QEMU's memfds apart.
    const from = createRegion({ name: 'ram', sizeBytes: PAGES * PAGE_BYTES });
    const file = createRegion({ name: 'ram', sizeBytes: (firstPage + PAGES) * PAGE_BYTES });
    // Written through the file, these pages are in no page table.
    for (const page of [0, 1, 7, 511, 512, 3000, PAGES - 1])
      writeSync(file.fd, Uint8Array.of(1), 0, 1, (firstPage + page) * PAGE_BYTES + 9);
    writeSync(from.fd, Uint8Array.of(2), 0, 1, 7 * PAGE_BYTES);
    const before = fstatSync(file.fd);
    const mapping = sharedFiles(process.pid).find(({ inode }) => inode === before.ino);
    assert.ok(mapping);
    const address = mapping.address + BigInt(firstPage * PAGE_BYTES);
    const to = openProcessRam(process.pid, [{ address, sizeBytes: from.sizeBytes }]);

    await new Promise<void>((resolve, reject) => {
      const name = { transferId: 1, epoch: 1, digestKey: DIGEST_KEY };
      const receiver = pair.target.receivePages({ ...name, region: to }, ({ error }) =>
        reject(error),
      );
      const sender = pair.source.sendPages({ ...name, region: from }, (event) =>
        event.type === 'failed' ? reject(event.error) : resolve(),
      );
      t.after(() => {
        for (const each of [sender, receiver, pair, from, to, file]) each.close();
      });
      const pages = createPageSet(PAGES);
      pages.addAll();
      sender.send(pages);
    });

    assert.equal(fstatSync(file.fd).blocks, before.blocks);
    const expected = Buffer.from(digestPages(from, 0, PAGES, DIGEST_KEY));
    assert.ok(expected.equals(digestPages(file, firstPage, PAGES, DIGEST_KEY)));
  });
}
