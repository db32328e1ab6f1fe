import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ActorContext } from '../../src/actors/host/system.ts';
import {
  PlanChecker,
  type PlanCheckerDependencies,
  type PlanCheckMessage,
} from '../../src/actors/placement/plan-checker.ts';
import type { DryRunRequest } from '../../src/actors/placement/wire.ts';
import { plan } from '../../src/protocols/placement/planning.ts';
import { runToCompletion } from '../../src/util/slices.ts';
import { cluster, host, vm } from '../protocols/placement/scene.ts';

const REQUEST = { goal: { type: 'evacuate', subject: 'a' } } as const;
type Dependencies = PlanCheckerDependencies<typeof REQUEST, never>;

test("after a destination refuses a VM, the new plan's check is sent in the actor turn that finishes replanning", () => {
  const orders: DryRunRequest[] = [];
  let turn = 0;
  const nextTurn = (): ActorContext<PlanCheckMessage> => {
    const ownTurn = ++turn;
    const effect = (run: () => void): void => {
      assert.equal(ownTurn, turn);
      run();
    };
    return {
      nowUs: () => 0,
      setTimer: () => {},
      effect,
    } as unknown as ActorContext<PlanCheckMessage>;
  };
  const dependencies: Pick<Dependencies, 'self' | 'send' | 'runInSlices'> = {
    self: 'b',
    send: (_, message) => message.type === 'checkOrder' && orders.push(message),
    runInSlices: (work, _, done) => done(runToCompletion(work), nextTurn()),
  };
  const random = { bytes: (count: number) => new Uint8Array(count) };
  const checker = new PlanChecker({ ...dependencies, random } as unknown as Dependencies);
  const vms = [vm('v', 1, { canCheck: true })];
  const group = cluster([host('a', 9, { vms }), host('b', 9), host('c', 9)]);
  checker.begin(REQUEST, group, plan(REQUEST.goal, group) ?? assert.fail(), nextTurn());
  const problem = { code: 'ERR_DWCP_LOCAL_DISK', message: 'no such disk', hint: null } as const;
  checker.onDryRunReport('a', orders[0] ?? assert.fail(), { type: 'refused', problem }, nextTurn());
  assert.deepEqual(
    orders.map(({ to }) => to),
    ['b', 'c'],
  );
  assert.equal(turn, 3);
});
