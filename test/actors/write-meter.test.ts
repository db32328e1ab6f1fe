import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LinkShares } from '../../src/actors/migration/link-shares.ts';
import { WriteMeter } from '../../src/actors/migration/write-meter.ts';
import type { TransferProgress } from '../../src/ports/hypervisor.ts';
import type { CodecPolicy } from '../../src/ports/transport.ts';
import { peakLoad } from '../../src/protocols/migration/write-load.ts';
import { succeeded } from '../../src/util/errors.ts';

/** The load of a guest that writes 30 MB/s, after the wire has carried 10 MB/s. */
function loadUnder(policy: CodecPolicy, migrationCount = 1): number {
  const meter = new WriteMeter(0);
  const shares = new LinkShares({ codecPolicy: () => policy });
  shares.claim('ended', 0);
  for (const second of [0, 1, 2]) {
    const progress = { wireBytes: second * 10e6, rawBytes: 1, compressedPages: 1 };
    for (let other = 1; other < migrationCount; other += 1) shares.claim(`${other}`, second * 1e6);
    meter.onProgress(progress as TransferProgress, shares.claim('own', second * 1e6), second * 1e6);
  }
  const windows = [{ lengthUs: 1e6, wireBytes: 30e6 }];
  meter.onSampled(succeeded({ windows, rewrittenShare: 1 }), 2e6);
  return peakLoad(meter.measured ?? assert.fail());
}

test("a guest's load follows the link's known rate, even if the round has left the wire idle", () => {
  assert.equal(loadUnder({ kind: 'adaptive', wireBytesPerSec: 120e6 }), 0.25);
  assert.equal(loadUnder({ kind: 'adaptive', wireBytesPerSec: 120e6 }, 4), 1);
  assert.equal(loadUnder({ kind: 'adaptive', wireBytesPerSec: 5e6 }), 3);
  assert.equal(loadUnder({ kind: 'adaptive' }), 3);
});
