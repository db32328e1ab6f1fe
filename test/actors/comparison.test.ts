/** How receipts and plans report the comparison of source and destination after a migration. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { mismatchErrorOf, summarizeVerification } from '../../src/actors/migration/comparison.ts';
import { MigrationHistory } from '../../src/actors/placement/migration-history.ts';
import {
  type MigrationEnded,
  MigrationOrderExecutor,
} from '../../src/actors/placement/order-executor.ts';
import { NodeView } from '../../src/actors/view/view.ts';
import { runAndFollowPlan } from '../../src/cli/follow-plan.ts';
import { PlanRun } from '../../src/protocols/placement/plans/plan-run.ts';
import { systemRandom } from '../../src/system/random.ts';
import { RECEIPT } from '../agent/samples.ts';
import { cluster, host, planned, vm } from '../protocols/placement/scene.ts';

const EQUAL = {
  comparedPages: 8,
  differentPages: 0,
  complete: true,
  earlyEndReason: null,
  disks: [],
};
const compare = (found: object) => summarizeVerification({ ...EQUAL, ...found }, false);

test('an interrupted memory comparison is reported as unverified, with the reason, and not as a mismatch', () => {
  const result = compare({ complete: false, earlyEndReason: 'the link broke' });
  assert.equal(result.verified, null);
  assert.match(result.unverifiedReason ?? '', /only 8 pages were compared: the link broke/);
  assert.equal(mismatchErrorOf({ ...RECEIPT, ...result }), null);
});

test('a mismatch is reported even if the memory comparison was interrupted', () => {
  const result = compare({ complete: false, differentPages: 1 });
  assert.deepEqual([result.verified, result.unverifiedReason], [false, null]);
  assert.equal(mismatchErrorOf({ ...RECEIPT, ...result })?.code, 'ERR_DWCP_ARRIVED_DIFFERENT');
});

test('the migration receipt names the comparison method: keyed hash, or none', () => {
  const used = [{}, { comparedPages: 0, complete: false }];
  assert.deepEqual(
    used.map((found) => compare(found).comparison),
    ['keyed', null],
  );
});

test("running a plan fails if a migrated VM's memory differs from the source", async () => {
  const before = cluster([host('a', 9, { vms: [vm('v1', 1)] }), host('b', 3)]);
  const run = PlanRun.begin(planned(before, { type: 'evacuate', subject: 'a' }), 'ann');
  const [migration] = run.step({ type: 'beat', nowUs: 0, cluster: before });
  const source = {
    ownership: { get: () => null },
    view: new NodeView(),
    history: new MigrationHistory(),
  };
  const migrations = new MigrationOrderExecutor({
    self: 'a',
    random: systemRandom(),
    ...source,
  } as never);
  const ends: ((outcome: unknown) => MigrationEnded)[] = [];
  const context = {
    completion: (end: (typeof ends)[0]) => ends.push(end),
    effect: () => {},
  } as never;
  migrations.step({ type: 'order', migration, planner: 'a' } as never, context);
  const ended = ends[0]?.({ ok: true, value: { ...RECEIPT, differentPages: 1 } });
  const report = migrations.step(ended ?? assert.fail(), context);
  run.step({ type: 'report', vm: 'v1', report });
  assert.equal(run.plan.moves[0]?.state, 'moved');
  await assert.rejects(runAndFollowPlan({ runPlan: async () => run.plan } as never, {}, 'id'), {
    code: 'ERR_DWCP_ARRIVED_DIFFERENT',
    message: 'memory or disks differed after the switchover: v1 on b',
  });
});
