/** A drain and a restore of a simulated host that has a stopped VM. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { send } from '../../../sim/operations/operator/commands.ts';
import type { Plan, PlanGoal } from '../../../src/ports/placement.ts';
import type { Completion, Outcome } from '../../../src/util/errors.ts';
import { Site } from './site.ts';

function ask<T>({ group }: Site, begin: (done: Completion<unknown>) => void): T {
  const outcomes: Outcome<unknown>[] = [];
  begin((outcome) => outcomes.push(outcome));
  group.until(() => outcomes.length > 0, 'the agent answers');
  const [outcome] = outcomes;
  return outcome?.ok ? (outcome.value as T) : assert.fail(outcome?.error);
}

function runPlan(site: Site, at: string, goal: PlanGoal): readonly string[] {
  const node = site.group.node(at);
  const { id } = ask<Plan>(site, (done) => send(node, { type: 'proposePlan', goal }, done));
  ask(site, (done) => send(node, { type: 'runPlan', planId: id }, done));
  site.group.until(() => !node.placement.plans.isRunning, 'the plan ends');
  const { moves, stays } = node.placement.plans.list().at(-1) ?? assert.fail();
  assert.deepEqual(stays, []);
  return moves.map(({ vm, state, problem }) => problem?.message ?? `${vm} ${state}`);
}

test('a drain takes a stopped VM along when asked, and a restore on another host brings it back', () => {
  const site = new Site(false);
  const drainsOf = (host: string) => site.group.node(host).placement.drains;
  const evacuate = { type: 'evacuate', subject: 'a' } as const;
  ask(site, (done) => drainsOf('b').drain('a', done, { includesStopped: true }));
  assert.deepEqual(runPlan(site, 'b', evacuate), []);
  assert.deepEqual(runPlan(site, 'b', { ...evacuate, includesStopped: true }), ['db moved']);
  site.awaitRest();
  assert.equal(site.bootableHosts().includes('a'), false);
  // The command drains again at its end, without options.
  ask(site, (done) => drainsOf('b').drain('a', done));
  ask(site, (done) => drainsOf('c').undrain('a', done));
  assert.deepEqual(runPlan(site, 'c', { type: 'restore', subject: 'a' }), ['db moved']);
  site.awaitRest();
  assert.deepEqual([site.bootableHosts(), site.bootedHosts], [['a'], []]);
});
