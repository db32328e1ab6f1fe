/** A migration that is not held keeps its options when its source's agent restarts. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { SimQemu } from '../../../sim/hypervisor/qemu/qemu.ts';
import type { SimHost } from '../../../sim/index.ts';
import type { Operator } from '../../../sim/operations/operator/operator.ts';
import type { Script } from '../../../sim/operations/operator/script.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import type { MigrateOptions, MigrationStatus } from '../../../src/api.ts';
import type { StoredRecord } from '../../../src/ports/storage.ts';
import { SourceState } from '../../../src/protocols/migration/source/state.ts';
import { DiskStorage } from '../../../src/storage/records.ts';
import type { Completion, Outcome } from '../../../src/util/errors.ts';
import { playStory } from './story.ts';

const LIMIT_BYTES_PER_SEC = 1_000_000;
/** QEMU then sends memory more slowly than the guest writes it. */
const SLOW_PAGE_US = 20_000;
/** With this seed the agents wait 8 s for a restart. With some others they abort at once. */
const SEED = 7;

type Step = (op: Operator, from: SimHost, migrationId: string) => Script;

/** Waits in steps that are shorter than any write to a disk. */
function* answerOf<T>(op: Operator, call: (done: Completion<T>) => void): Script<T> {
  const outcomes: Outcome<T>[] = [];
  call((outcome) => void outcomes.push(outcome));
  while (outcomes[0] === undefined) yield* op.sleep(0.00001);
  assert.ok(outcomes[0].ok);
  return outcomes[0].value;
}

function limitTo(bytesPerSec: number): Step {
  return function* (op, from, migrationId) {
    const node = op.site.agents.node(from) ?? assert.fail('the source runs');
    yield* answerOf<void>(op, (done) =>
      node.actor.tell({ type: 'setMigrationBandwidth', migrationId, bytesPerSec, done }),
    );
  };
}

/** Makes the migration's record look as an earlier release wrote it. */
function* dropStoredOptions(op: Operator, from: SimHost): Script {
  const storage = new DiskStorage(from.disk);
  const [record] = yield* answerOf<readonly StoredRecord[]>(op, (done) =>
    storage.list('outgoing/', done),
  );
  assert.ok(record !== undefined);
  const { asked: _, ...value } = JSON.parse(new TextDecoder().decode(record.value));
  const bytes = new TextEncoder().encode(JSON.stringify(value));
  yield* answerOf<void>(op, (done) => storage.put(record.key, bytes, done));
}

/** Restarts the source during pre-copy after each step, and returns its last agent's statuses. */
function statusesAfterRestart(
  options: Omit<MigrateOptions, 'to'>,
  steps: readonly Step[] = [function* () {}],
): readonly MigrationStatus[] {
  const statuses: MigrationStatus[] = [];
  let hasMoved = false;
  function* script(op: Operator): Script {
    yield* op.sleep(5);
    const from = op.hostOf('cache') ?? assert.fail('the VM runs');
    const to = op.agents.find((host) => host !== from) ?? assert.fail('there is a peer');
    const status = () => op.migrations(from).find(({ guest }) => guest === 'cache');
    const qemu = op.site.copies.of('cache')[0]?.process;
    assert.ok(qemu instanceof SimQemu);
    qemu.pageUs = SLOW_PAGE_US;
    op.begin(
      from,
      { type: 'migrate', vm: 'cache', options: { ...options, to: to.name } },
      () => {},
    );
    for (const step of steps) {
      while (status()?.phase !== 'precopy') yield* op.sleep(0.01);
      yield* op.sleep(0.05);
      yield* step(op, from, status()?.migrationId ?? '');
      assert.equal(status()?.phase, 'precopy');
      op.site.machine(from).stopAgent(SECOND_US);
      yield* op.sleep(0.5);
    }
    while (status()?.phase !== 'completed') {
      const current = status();
      if (current !== undefined) statuses.push(current);
      yield* op.sleep(0.01);
    }
    hasMoved = true;
  }
  assert.equal(playStory({ features: [], durationSec: 20, seed: SEED }, script), null);
  assert.ok(hasMoved, 'the migration completes');
  return statuses;
}

function limitsInPrecopy(statuses: readonly MigrationStatus[]): readonly number[] {
  const inPrecopy = statuses.filter(({ phase }) => phase === 'precopy');
  return [...new Set(inPrecopy.map(({ maxBandwidth }) => maxBandwidth))];
}

it('a restarted source keeps the bandwidth limit, and does not make the migration wait for a manual cutover', () => {
  const statuses = statusesAfterRestart({ maxBandwidth: LIMIT_BYTES_PER_SEC, maxDowntimeMs: 1000 });
  assert.deepEqual(limitsInPrecopy(statuses), [LIMIT_BYTES_PER_SEC]);
  assert.ok(statuses.every(({ hold }) => hold === null));
});

it('a restarted source keeps a bandwidth limit that was changed or lifted just before it died', () => {
  const options = { maxBandwidth: LIMIT_BYTES_PER_SEC, maxDowntimeMs: 1000 };
  for (const limit of [2 * LIMIT_BYTES_PER_SEC, 0])
    assert.deepEqual(limitsInPrecopy(statusesAfterRestart(options, [limitTo(limit)])), [limit]);
});

it("a restarted source keeps a changed bandwidth limit even if the migration's record had no stored options", () => {
  const steps = [dropStoredOptions, limitTo(2 * LIMIT_BYTES_PER_SEC)];
  const statuses = statusesAfterRestart({ maxDowntimeMs: 1000 }, steps);
  assert.deepEqual(limitsInPrecopy(statuses), [2 * LIMIT_BYTES_PER_SEC]);
});

it('a restarted source still throttles the VM, and raises the downtime up to its ceiling', (t) => {
  // A status is only a sample, and misses a reason that the next round soon replaces.
  const decisions = t.mock.method(SourceState.prototype, 'logDecision').mock;
  const options = { maxDowntimeMs: 1, maxDowntimeCeilingMs: 1000, throttlePercentMax: 25 };
  // The first agent dies in the first round, before it could decide anything.
  statusesAfterRestart(options);
  const reasons = decisions.calls.map((call) => call.arguments.join(': ')).join('\n');
  assert.match(reasons, /^helped: throttle the vCPUs by 25 %/m);
  assert.match(reasons, /ms of downtime instead of 1 ms/);
});

it('a restarted source still switches to post-copy', () => {
  const statuses = statusesAfterRestart({
    maxDowntimeMs: 1,
    throttlePercentMax: 0,
    allowPostcopy: true,
  });
  assert.ok(statuses.some(({ reason }) => reason.startsWith('post-copy: ')));
});
