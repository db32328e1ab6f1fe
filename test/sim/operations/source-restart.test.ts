/** A migration that is not held keeps its options when its source's agent restarts. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { SimQemu } from '../../../sim/hypervisor/qemu/qemu.ts';
import { calmPlan, simulate } from '../../../sim/index.ts';
import { Operator } from '../../../sim/operations/operator/operator.ts';
import { perform, type Script } from '../../../sim/operations/operator/script.ts';
import type { OperationsRun } from '../../../sim/operations/run.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';
import type { MigrateOptions, MigrationStatus } from '../../../src/api.ts';

const LIMIT_BYTES_PER_SEC = 1_000_000;
/** QEMU then sends memory more slowly than the guest writes it. */
const SLOW_PAGE_US = 20_000;
/** With this seed the agents wait 8 s for a restart. With some others they abort at once. */
const SEED = 7;

/** Restarts the source during pre-copy, and returns each status that its new agent shows. */
function statusesAfterRestart(
  options: Omit<MigrateOptions, 'to'>,
  laterLimit?: number,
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
    while (status()?.phase !== 'precopy') yield* op.sleep(0.01);
    if (laterLimit !== undefined) {
      const limit = { migrationId: status()?.migrationId ?? '', bytesPerSec: laterLimit };
      const node = op.site.agents.node(from) ?? assert.fail('the source runs');
      node.actor.tell({ type: 'setMigrationBandwidth', ...limit, done: () => {} });
    }
    yield* op.sleep(0.05);
    assert.equal(status()?.phase, 'precopy');
    op.site.machine(from).stopAgent(SECOND_US);
    yield* op.sleep(0.5);
    while (status()?.phase !== 'completed') {
      const current = status();
      if (current !== undefined) statuses.push(current);
      yield* op.sleep(0.01);
    }
    hasMoved = true;
  }
  const onRun = ({ site }: OperationsRun): void =>
    void perform(site.world, script(new Operator(site, 'test')), () => {});
  const { violation } = simulate(operationsScenario({ features: [], onRun }), {
    seed: SEED,
    hosts: 3,
    plan: calmPlan,
    workload: { clients: 0 },
    timing: { chaosUs: 20 * SECOND_US },
  });
  assert.equal(violation, null);
  assert.ok(hasMoved, 'the migration completes');
  return statuses;
}

function limitsInPrecopy(statuses: readonly MigrationStatus[]): readonly number[] {
  const inPrecopy = statuses.filter(({ phase }) => phase === 'precopy');
  return [...new Set(inPrecopy.map(({ maxBandwidth }) => maxBandwidth))];
}

it('a restarted source keeps the bandwidth limit, and does not hold the migration', () => {
  const statuses = statusesAfterRestart({ maxBandwidth: LIMIT_BYTES_PER_SEC, maxDowntimeMs: 1000 });
  assert.deepEqual(limitsInPrecopy(statuses), [LIMIT_BYTES_PER_SEC]);
  assert.ok(statuses.every(({ hold }) => hold === null));
});

it('a restarted source keeps a bandwidth limit that was changed or lifted during the migration', () => {
  const options = { maxBandwidth: LIMIT_BYTES_PER_SEC, maxDowntimeMs: 1000 };
  for (const limit of [2 * LIMIT_BYTES_PER_SEC, 0])
    assert.deepEqual(limitsInPrecopy(statusesAfterRestart(options, limit)), [limit]);
});

it('a restarted source still throttles the VM, and raises the downtime up to its ceiling', () => {
  const options = { maxDowntimeMs: 1, maxDowntimeCeilingMs: 1000, throttlePercentMax: 25 };
  const statuses = statusesAfterRestart(options);
  const reasons = statuses.map(({ reason }) => reason).join('\n');
  assert.match(reasons, /throttle the vCPUs by 25 %/);
  assert.match(reasons, /ms of downtime instead of 1 ms/);
});

it('a restarted source still switches to post-copy', () => {
  const statuses = statusesAfterRestart({ maxDowntimeMs: 1, allowPostcopy: true });
  assert.ok(statuses.some(({ reason }) => reason.startsWith('post-copy: ')));
});
