import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { MemoryGuest } from '../../src/hypervisors/memory/guest.ts';
import { memoryGuest } from '../../src/hypervisors/memory/handle.ts';
import { memoryHypervisor } from '../../src/hypervisors/memory/memory-guest.ts';
import { allThreadsStopped, freeze, isAlive } from '../../src/hypervisors/process/control.ts';
import type { Guest, OutgoingMigration, WorkloadReport } from '../../src/ports/hypervisor.ts';
import type { BulkLink } from '../../src/ports/transport.ts';
import { EMPTY_LAUNCH } from '../../src/ports/vmm/launch-data.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { until } from '../util/until.ts';

const MEMORY_BYTES = 32 * 2 ** 20;
const dataDir = mkdtempSync(join(tmpdir(), 'dwcp-memory-'));
const hypervisor = memoryHypervisor({ dataDir });

after(async () => {
  await ask<readonly string[]>((done) => hypervisor.removeOrphans(new Set(), done));
  rmSync(dataDir, { recursive: true, force: true });
});

function ask<T>(start: (done: Completion<T>) => void): Promise<T> {
  return new Promise((resolve, reject) => {
    start((outcome) => (outcome.ok ? resolve(outcome.value) : reject(outcome.error)));
  });
}

function startGuest(dirtyBytesPerSec: number): Promise<Guest> {
  const options = { name: 'worker', memoryBytes: MEMORY_BYTES, dirtyBytesPerSec };
  return memoryGuest(options).open({ dataDir });
}

async function report(guest: Guest): Promise<WorkloadReport> {
  const workload = await ask<WorkloadReport | null>((done) => guest.workload(done));
  assert.ok(workload !== null, 'a running guest reports');
  return workload;
}

/** The wait is for two operations, because the first may have read its clock before this call. */
async function worksOn(guest: Guest): Promise<void> {
  const { operations } = await report(guest);
  await until(async () => (await report(guest)).operations >= operations + 2, 'the guest works');
}

test('a test VM that is frozen and thawed stops all threads, measures the pause and keeps its memory consistent', async () => {
  const guest = await startGuest(10 * 2 ** 20);
  // The guest measures a gap only if it has an operation before and after it.
  await worksOn(guest);
  await ask<void>((done) => freeze(guest.reference, done));
  assert.equal(await ask((done) => guest.state(done)), 'fenced');
  assert.ok(allThreadsStopped(guest.reference));
  await delay(150);
  await ask<void>((done) => guest.unfreeze(done));
  await worksOn(guest);
  const workload = await report(guest);
  assert.ok(workload.longestGapMs >= 140, `the guest saw ${workload.longestGapMs} ms`);
  assert.equal(workload.invariantHeld, true);
  await ask<void>((done) => guest.kill(done));
});

for (const afterMs of [0, 1, 5]) {
  test(`aborting a migration ${afterMs} ms after stop-and-copy began leaves the VM running`, async () => {
    const guest = await startGuest(10 * 2 ** 20);
    const sender = { send: () => {}, close: () => {}, counters: () => ({}) };
    const link = { sendPages: () => sender } as unknown as BulkLink;
    const outgoing = await ask<OutgoingMigration>((done) =>
      guest.openOutgoing(
        {
          transferId: 1,
          epoch: 2,
          digestKey: '5a'.repeat(16),
          migrationId: 'm1',
          maxDowntimeMs: 300,
          profile: 'v3',
          endpoint: {},
          launch: EMPTY_LAUNCH,
          link,
          onWritten: () => {},
          onFailure: () => {},
        },
        done,
      ),
    );
    outgoing.stopAndCopy(() => {});
    if (afterMs > 0) await delay(afterMs);
    await ask<void>((done) => outgoing.abort(done));
    await delay(100);
    assert.equal(await ask((done) => guest.state(done)), 'running');
    await worksOn(guest);
    await ask<void>((done) => guest.kill(done));
  });
}

test('a VM keeps running without its agent, and is adopted again only if pid and start time both match', async () => {
  const guest = await startGuest(0);
  const { reference } = guest;
  guest.detach();
  assert.ok(isAlive(reference));
  const adopted = await ask<Guest | null>((done) => hypervisor.adopt(reference, done));
  assert.ok(adopted !== null, 'its process is gone');
  await worksOn(adopted);
  const other = { ...reference, startTicks: reference.startTicks + 1 };
  assert.equal(await ask((done) => hypervisor.adopt(other, done)), null);
  await ask<void>((done) => adopted.kill(done));
  assert.ok(!isAlive(reference), 'killed means gone');
});

test('a VM process whose agent died before writing its pid file is removed as an orphan', async () => {
  const { reference } = await startGuest(0);
  rmSync(reference.socketPath.replace(/sock$/, 'pid'));
  await ask((done) => hypervisor.removeOrphans(new Set(), done));
  assert.ok(!isAlive(reference));
});

test('a process that was marked as a managed VM is not removed as an orphan, even without its record', async () => {
  const guest = await startGuest(0);
  hypervisor.markManaged(guest.reference);
  await ask((done) => hypervisor.removeOrphans(new Set(), done));
  const hasSurvived = isAlive(guest.reference);
  await ask((done) => guest.kill(done));
  assert.ok(hasSurvived);
});

test('orphan clean-up kills the VM processes that are not on the list to keep, and only those', async () => {
  const [kept, orphan] = [await startGuest(0), await startGuest(0)];
  const keep = new Set([kept.reference.socketPath]);
  const removed = await ask<readonly string[]>((done) => hypervisor.removeOrphans(keep, done));
  assert.deepEqual(removed, [orphan.reference.socketPath]);
  assert.ok(isAlive(kept.reference));
  assert.ok(!isAlive(orphan.reference));
  await ask<void>((done) => kept.kill(done));
});

test('when a resume times out on a CPU-starved VM, its state is polled and the resume is not sent again', async () => {
  const late = failed(new DwcpError('ERR_DWCP_TIMEOUT', 'no answer'));
  const answers = [late, late, succeeded(true)];
  const asked: string[] = [];
  const answer = (what: string, done: (outcome: unknown) => void): void => {
    asked.push(what);
    done(answers.shift());
  };
  const guest = new MemoryGuest({
    reference: {},
    onProcessExit: () => {},
    thaw: () => {},
    command: answer,
    isRunning: (done: () => void) => answer('describe', done),
  } as never);
  await ask<void>((done) => guest.unfreeze(done));
  assert.deepEqual(asked, ['resume', 'describe', 'describe']);
});

test('a parked test VM stays frozen through a late request to resume it, and runs after unpark', async () => {
  const guest = await startGuest(10 * 2 ** 20);
  const { parking } = guest;
  await ask<void>((done) => parking.park(done));
  await ask<void>((done) => guest.unfreeze(done));
  await ask<void>((done) => parking.park(done));
  assert.ok(allThreadsStopped(guest.reference));
  await ask<void>((done) => parking.unpark(done));
  await worksOn(guest);
  await ask<void>((done) => guest.kill(done));
});
