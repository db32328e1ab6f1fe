/**
 * Zero-copy RDMA of a running guest: one NIC reads its memory in place, and the other writes it to
 * its final location.
 */

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { memoryGuest } from '../../src/hypervisors/memory/handle.ts';
import { memoryHypervisor } from '../../src/hypervisors/memory/memory-guest.ts';
import type {
  Guest,
  IncomingGuest,
  OutgoingMigration,
  RoundReport,
  WorkloadReport,
} from '../../src/ports/hypervisor.ts';
import type { Digests } from '../../src/ports/memory.ts';
import { EMPTY_LAUNCH } from '../../src/ports/vmm/launch-data.ts';
import { expandDigests } from '../../src/protocols/migration/digest-runs.ts';
import type { Completion } from '../../src/util/errors.ts';
import { DIGEST_KEY, MIB, pairUp } from '../transports/bulk-pair.ts';
import { until } from '../util/until.ts';
import { NO_RDMA, RDMA_ADDRESS } from './device.ts';

const timeout = 200_000;
const MEMORY_BYTES = 16 * MIB;
const PAGES = MEMORY_BYTES / 4096;

function ask<T>(start: (done: Completion<T>) => void): Promise<T> {
  return new Promise((resolve, reject) => {
    start((outcome) => (outcome.ok ? resolve(outcome.value) : reject(outcome.error)));
  });
}

async function report(guest: Guest): Promise<WorkloadReport> {
  const workload = await ask<WorkloadReport | null>((done) => guest.workload(done));
  assert.ok(workload !== null, 'a running guest reports');
  return workload;
}

test('a VM that writes to memory migrates by zero-copy RDMA, and resumes only when no NIC can write any more', {
  timeout,
  skip: NO_RDMA,
}, async () => {
  const dataDir = mkdtempSync(join(tmpdir(), 'dwcp-direct-'));
  const hypervisor = memoryHypervisor({ dataDir });
  const pair = await pairUp({
    streams: 2,
    host: RDMA_ADDRESS ?? '',
    rdma: 'require',
    rdmaZeroCopy: true,
  });
  try {
    const guest = await memoryGuest({
      name: 'moved',
      memoryBytes: MEMORY_BYTES,
      dirtyBytesPerSec: 256 * 1024,
    }).open({ dataDir });
    const onFailure = (error: Error): void => assert.fail(error);
    const name = {
      transferId: 7,
      epoch: 2,
      digestKey: DIGEST_KEY,
      migrationId: 'm1',
      onWritten: () => {},
      onFailure,
    };
    const { description } = guest;
    const incoming = await ask<IncomingGuest>((done) => {
      const options = { ...name, link: pair.target, description, onReturnPathBytes: () => {} };
      hypervisor.prepareIncoming(options, done);
    });
    await until(() => pair.source.counters().rdma.directStreams === 2);
    const outgoing = await ask<OutgoingMigration>((done) => {
      const { endpoint } = incoming;
      const options = {
        ...name,
        endpoint,
        launch: EMPTY_LAUNCH,
        maxDowntimeMs: 300,
        profile: 'v3',
      } as const;
      guest.openOutgoing({ ...options, link: pair.source }, done);
    });
    await ask<RoundReport>((done) => outgoing.round(done));
    // In the first round, only torn pages are resent as copies. Later ones are too scattered.
    const first = pair.target.counters().rdma;
    const copiedPages = first.regionCopiedBytes / 4096;
    assert.ok(copiedPages <= first.directRefusedPages, `${copiedPages} pages were copied`);
    await ask<RoundReport>((done) => outgoing.round(done));
    await ask<RoundReport>((done) => outgoing.stopAndCopy(done));
    await ask<void>((done) => outgoing.freezeForSwitchover(done));
    await ask<void>((done) => incoming.loaded(done));
    const [source, target] = [pair.source.counters().rdma, pair.target.counters().rdma];
    console.log(`guest: ${JSON.stringify(target)}`);
    assert.ok(source.directBytes > MEMORY_BYTES / 2, `${source.directBytes} bytes went directly`);
    await until(() => pair.source.counters().rdma.directStreams === 0);
    const sent = expandDigests(await ask<Digests>((done) => outgoing.digests(0, PAGES, done)));
    const moved = await ask<Guest>((done) => incoming.resume(done));
    const receivedDigests = expandDigests(
      await ask<Digests>((done) => incoming.digests(0, PAGES, done)),
    );
    assert.ok(Buffer.from(sent).equals(receivedDigests), 'what landed is what was sent');
    const before = await report(moved);
    await new Promise((resolve) => setTimeout(resolve, 500));
    let after = await report(moved);
    while (after.operations === before.operations) after = await report(moved);
    assert.ok(after.operations > before.operations, 'it works');
    assert.equal(after.invariantHeld, true);
    await ask<void>((done) => outgoing.destroySource(done));
    await ask<void>((done) => moved.kill(done));
  } finally {
    pair.close();
    await ask<readonly string[]>((done) => hypervisor.removeOrphans(new Set(), done));
    rmSync(dataDir, { recursive: true, force: true });
  }
});
