/**
 * Tracks another process's writes to a shared file. The two steps that avoid disturbing KVM's page
 * tables can be tested without KVM.
 */

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { createPageSet, trackExternalProcess } from '../../src/native.ts';
import { scanned } from '../util/scanned.ts';

const PAGES = 64;
const needsRoot = process.getuid?.() === 0 ? false : 'tracking another process needs root';
/**
 * Prints its mapping's address. For each input line it then writes to the listed pages and replies.
 * The upper half of the file starts as a hole.
 */
const WRITER = `
import ctypes, mmap, os, sys
file = os.memfd_create("ram")
os.ftruncate(file, ${PAGES} * 4096)
ram = mmap.mmap(file, 0)
ram[:${PAGES / 2} * 4096] = b"x" * (${PAGES / 2} * 4096)
print(ctypes.addressof(ctypes.c_char.from_buffer(ram)), flush=True)
for line in sys.stdin:
    for page in line.split(): ram[int(page) * 4096] = 1
    print(flush=True)
`;

for (const hasOwnTables of [false, true]) {
  const steps = hasOwnTables ? 'two steps' : 'one step';
  test(`a dirty-page scan of another process in ${steps} finds exactly the written pages`, {
    skip: needsRoot,
  }, async (t) => {
    const writer = spawn('python3', ['-c', WRITER], { stdio: ['pipe', 'pipe', 'inherit'] });
    t.after(() => writer.kill('SIGKILL'));
    const lines = createInterface({ input: writer.stdout })[Symbol.asyncIterator]();
    const ranges = [{ address: BigInt((await lines.next()).value), sizeBytes: PAGES * 4096 }];
    const tracker = trackExternalProcess({ pid: writer.pid ?? 0, ranges, usesKvm: hasOwnTables });
    t.after(() => tracker.close());
    await scanned(tracker, createPageSet(PAGES));
    for (const pages of [[3, 4, 40], [], [3, 40, 63], [0]]) {
      writer.stdin.write(`${pages.join(' ')}\n`);
      await lines.next();
      const found = createPageSet(PAGES);
      await scanned(tracker, found);
      assert.equal(found.size(), pages.length);
      for (const page of pages) found.add(page);
      assert.equal(found.size(), pages.length, `the pages are ${pages}`);
    }
  });
}
