import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { readFileSync, writeSync } from 'node:fs';
import { test } from 'node:test';
import { type DirtyTrackedMemory, PageRounds } from '../../src/hypervisors/pages/rounds.ts';
import { createPageSet, createRegion, joinRegions } from '../../src/native.ts';
import type { PageSet } from '../../src/ports/memory.ts';
import { type Completion, succeeded } from '../../src/util/errors.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { toPromise } from '../../src/util/promised.ts';
import { DIGEST_KEY, MIB, pairUp } from '../transports/bulk-pair.ts';

for (const kind of ['raw', 'adaptive'] as const) {
  test(`a huge page that differs at the destination is repaired although the guest has not changed it (${kind})`, async (t) => {
    const pair = await pairUp({ streams: 2 });
    pair.source.setCodecPolicy({ kind });
    const bytes = randomBytes(2 * MIB);
    const from = createRegion({ name: 'from', sizeBytes: bytes.length });
    const to = createRegion({ name: 'to', sizeBytes: bytes.length });
    writeSync(from.fd, bytes, 0, bytes.length, 0);
    const transfer = { transferId: 1, epoch: 1, digestKey: DIGEST_KEY };
    const receiver = pair.target.receivePages({ ...transfer, region: to }, ({ error }) =>
      assert.fail(error),
    );
    const scan = (dirty: PageSet, _state: unknown, done: Completion<unknown>): void => {
      dirty.addAll();
      done(succeeded({ elapsedUs: 0 }));
    };
    const memory = {
      host: { createPageSet, randomBytes, nowUs: () => 0 },
      region: joinRegions([from], { tracksPerHugePage: true }),
      tracker: { scan, close: () => {} },
    };
    const options = {
      ...transfer,
      link: pair.source,
      profile: 'v3',
      onFailure: assert.fail,
    } as const;
    const rounds = new PageRounds(memory as unknown as DirtyTrackedMemory, options);
    t.after(() => {
      rounds.close();
      receiver.close();
      pair.close();
    });
    await toPromise((done) => rounds.round(done));
    writeSync(to.fd, randomBytes(3 * PAGE_BYTES), 0, 3 * PAGE_BYTES, 5 * PAGE_BYTES);
    rounds.resend(5, 3);
    await toPromise((done) => rounds.round(done));
    assert.ok(readFileSync(`/proc/self/fd/${to.fd}`).equals(bytes));
    assert.ok(rounds.progress().duplicatePages > 400, 'the other pages are not sent again');
  });
}
