import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PlanGoal } from '../../../src/ports/placement.ts';
import type { Cluster, MigrationRoute } from '../../../src/protocols/placement/cluster.ts';
import { type PlannedSteps, plan } from '../../../src/protocols/placement/planning.ts';
import {
  CONCURRENT_DRY_RUNS_MAX,
  type DryRunReport,
  PlanDryRuns,
} from '../../../src/protocols/placement/plans/plan-dry-runs.ts';
import { cluster, GIB, host, link, vm } from './scene.ts';

const EVACUATE: PlanGoal = { type: 'evacuate', subject: 'a' };
const REFUSED: DryRunReport = {
  type: 'refused',
  problem: { code: 'ERR_DWCP_LOCAL_DISK', message: 'no such disc', hint: null },
};
const passed = (gib: number, freeGib: number): DryRunReport => {
  const space = { neededBytes: gib * GIB, roomBytes: freeGib * GIB };
  return { type: 'passed', diskBytes: gib * GIB, space };
};

function hosts(vmCount: number, others: readonly string[]): Cluster {
  const vms = Array.from({ length: vmCount }, (_, at) => vm(`v${at}`, 1, { canCheck: true }));
  const links = others.map((peer) => link(peer, 1));
  return cluster([host('a', vmCount, { vms, links }), ...others.map((name) => host(name, 99))]);
}

/** Answers the checks in any order, some twice. Null from `answer` loses a report. */
function checked(
  goal: PlanGoal,
  group: Cluster,
  answer: (way: MigrationRoute) => DryRunReport | null,
  below: (count: number) => number = () => 0,
): PlannedSteps {
  const checks = new PlanDryRuns(goal, group, plan(goal, group) ?? assert.fail());
  const pending: MigrationRoute[] = [];
  for (let effects = checks.step({ type: 'begin' }); ; ) {
    while (effects[0]?.type === 'replan') {
      const planned = plan(goal, effects[0].cluster) ?? assert.fail();
      effects = checks.step({ type: 'replanned', planned });
    }
    for (const effect of effects) {
      if (effect.type === 'propose') return effect.planned;
      if (effect.type === 'check') pending.push(effect.route);
    }
    assert.ok(pending.length <= CONCURRENT_DRY_RUNS_MAX);
    const [way] = pending.splice(below(pending.length), 1);
    const report = way === undefined ? null : answer(way);
    if (way === undefined) effects = checks.step({ type: 'timeout' });
    else if (report === null) effects = [];
    else {
      effects = checks.step({ type: 'report', route: way, report });
      assert.deepEqual(checks.step({ type: 'report', route: way, report: REFUSED }), []);
    }
  }
}

test('for random seeds, a plan covers every VM, flags each unchecked migration, and the others passed their checks and fit the disks', () => {
  const seen = { stays: 0, doubts: 0, full: 0 };
  for (let seed = 1; seed <= 200; seed += 1) {
    let state = seed * 7919;
    const below = (count: number): number => {
      state = (state * 48_271) % 2_147_483_647;
      return state % Math.max(1, count);
    };
    const [count, freeGib, isLossy] = [1 + below(12), 2 + below(12), below(4) === 0];
    const told = new Map<string, DryRunReport | null>();
    const answer = ({ vm: name, to }: MigrationRoute): DryRunReport | null => {
      assert.ok(!told.has(`${name} ${to}`), `seed ${seed} checks a migration once`);
      const report = below(3) === 0 ? REFUSED : passed(2, freeGib);
      told.set(`${name} ${to}`, isLossy && below(4) === 0 ? null : report);
      return told.get(`${name} ${to}`) ?? null;
    };
    const others = ['b', 'c', 'd'].slice(below(3));
    const { steps, stays } = checked(EVACUATE, hosts(count, others), answer, below);
    assert.equal(new Set([...steps, ...stays].map((each) => each.vm)).size, count, `seed ${seed}`);
    for (const step of steps) {
      const wanted = step.problem === undefined ? 'passed' : undefined;
      assert.equal(told.get(`${step.vm} ${step.to}`)?.type, wanted, `seed ${seed}`);
    }
    for (const name of others) {
      const sure = steps.filter(({ to, problem }) => to === name && problem === undefined);
      assert.ok(sure.length * 2 <= freeGib, `seed ${seed}`);
    }
    for (const { refusals } of stays)
      assert.deepEqual(
        refusals.map((each) => each.host),
        others,
        `seed ${seed}`,
      );
    seen.stays += stays.length;
    seen.doubts += steps.filter(({ problem }) => problem !== undefined).length;
    seen.full += stays.filter(({ refusals }) => /other VMs/.test(refusals[0]?.reason ?? '')).length;
  }
  assert.ok(
    Object.values(seen).every((times) => times > 0),
    JSON.stringify(seen),
  );
});

test('rebalancing picks another VM when one fails its check, and reports the skipped VM', () => {
  const [goal, group] = [{ type: 'rebalance', subject: '' } as const, hosts(4, ['b'])];
  const first = plan(goal, group)?.steps[0]?.vm;
  const { steps, stays } = checked(goal, group, (way) =>
    way.vm === first ? REFUSED : passed(0, 0),
  );
  assert.ok(steps.length > 0 && steps.every((step) => step.vm !== first));
  assert.deepEqual(
    stays.map((stay) => [stay.vm, stay.refusals[0]?.reason]),
    [[first, 'no such disc']],
  );
});

test('the estimate of a migration includes its disks', () => {
  const endMs = (gib: number): number =>
    checked(EVACUATE, hosts(1, ['b']), () => passed(gib, 99)).steps[0]?.estimate?.endMs ?? 0;
  assert.equal(Math.round((endMs(10) - endMs(0)) / 1000), 10);
});

test('if the dry runs time out during replanning, the new plan is proposed unchecked and marked with the timeout', () => {
  const group = hosts(1, ['b', 'c']);
  const checks = new PlanDryRuns(EVACUATE, group, plan(EVACUATE, group) ?? assert.fail());
  const [check] = checks.step({ type: 'begin' });
  assert.equal(check?.type, 'check');
  const [replan] = checks.step({ type: 'report', route: check.route, report: REFUSED });
  assert.equal(replan?.type, 'replan');
  assert.deepEqual(checks.step({ type: 'timeout' }), []);
  const planned = plan(EVACUATE, replan.cluster) ?? assert.fail();
  const [proposal] = checks.step({ type: 'replanned', planned });
  assert.equal(proposal?.type, 'propose');
  assert.deepEqual(
    proposal.planned.steps.map(({ to, problem }) => [to, problem?.code]),
    [['c', 'ERR_DWCP_TIMEOUT']],
  );
});
