/** Memory that also lies on a disk travels as references, whatever the disk's layout. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { buildFaultyStorage } from '../transports/storage/shared-disk.ts';
import type { Trial } from './reference-trial.ts';

const directory = mkdtempSync(join(tmpdir(), 'dwcp-layouts-'));
after(() => rmSync(directory, { recursive: true }));
const env = { ...process.env, LD_PRELOAD: buildFaultyStorage(directory) };
const program = fileURLToPath(new URL('reference-trial.js', import.meta.url));

for (const use of ['copied', 'shared']) {
  for (const layout of ['raw', 'qcow2', 'overlay']) {
    test(`a ${use} ${layout} disk supplies its pages in batches, also after a stall, and a hang costs only the references`, async (t) => {
      const args = [program, mkdtempSync(join(directory, 'trial-')), layout, use];
      const { stdout } = await promisify(execFile)(process.execPath, args, {
        env,
        timeout: 120_000,
      });
      t.diagnostic(stdout);
      const trial: Trial = JSON.parse(stdout);
      const { pages, referencedPages, wireBytes, reads } = trial.after;
      assert.ok(trial.before.referencedPages > trial.before.pages / 2);
      assert.ok(trial.stalled.referencedPages < trial.stalled.pages);
      // A full index loses about one page in a hundred.
      assert.ok(referencedPages > 0.95 * pages);
      assert.ok(wireBytes < 64 * pages + 4096 * (pages - referencedPages));
      assert.ok(reads > 0 && reads <= pages / 4);
      assert.equal(trial.hung.referencedPages, 0);
      const inHang = use === 'copied' && layout !== 'raw';
      assert.deepEqual(trial.wouldHangOnClose, { afterStall: false, inHang });
    });
  }
}
