/** Throttling between whole agents, in an otherwise fault-free cluster. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { slowDown } from '../../../sim/agents/qemu-interventions.ts';
import { SimQemu } from '../../../sim/hypervisor/qemu/qemu.ts';
import type { Feature } from '../../../sim/operations/features.ts';
import type { Operator } from '../../../sim/operations/operator/operator.ts';
import type { Script } from '../../../sim/operations/operator/script.ts';
import { runPlan } from '../../../sim/operations/tasks/plans.ts';
import type { SimHost } from '../../../sim/world/world.ts';
import { playStory, untilVmsRun } from './story.ts';

type Story = (op: Operator, qemu: SimQemu, from: SimHost, to: SimHost) => Script;

function play(features: readonly Feature[], story: Story): void {
  const result = playStory({ features: ['sharedDisk', ...features] }, function* (op) {
    yield* untilVmsRun(op);
    const from = op.hostOf('db') ?? assert.fail('the VM runs');
    const to = op.agents.find((host) => host !== from) ?? assert.fail('there is a peer');
    const qemu = op.site.copies.of('db')[0]?.process;
    assert.ok(qemu instanceof SimQemu);
    yield* story(op, qemu, from, to);
    op.site.world.violate('story', 'told');
  });
  assert.equal(result, 'story: told');
}

it('a plan throttles a VM by default and says so, and passes its options to the source', () => {
  for (const throttlePercentMax of [undefined, 0]) {
    play([], function* (op, qemu, from, to) {
      slowDown([qemu]);
      const limits = { maxDowntimeMs: 1, maxDowntimeCeilingMs: 5_000, throttlePercentMax };
      const plan = yield* runPlan(op, to, { type: 'evacuate', subject: from.name, ...limits });
      const { state, warnings = [] } = plan?.moves.find(({ vm }) => vm === 'db') ?? {};
      const isThrottled = warnings.some((text) => text.startsWith('the VM was throttled for'));
      assert.deepEqual([state, isThrottled], ['moved', throttlePercentMax !== 0]);
    });
  }
});

it('only the cutover of a held migration throttles, and a broken link ends both', () => {
  play(['sharedRam'], function* (op, qemu, from, to) {
    const ids = { migrationId: 'abcdef012345', transferId: 0xabcdef012345 };
    const options = { to: to.name, hold: true, maxDowntimeMs: 1, maxBandwidth: 1_000_000 };
    // No round may happen to leave so little that the cutover needs no throttle.
    Object.assign(qemu, { operationUs: 100 });
    const hold = () => op.migrations(from).find(({ guest }) => guest === 'db')?.hold;
    function* expectFullSpeedWhileHeld(): Script {
      for (let looks = 0; looks < 100; looks += 1) {
        yield* op.sleep(0.1);
        assert.equal(qemu.threadThrottle.isOn, false);
      }
      assert.equal(hold()?.isHolding, true);
    }
    op.begin(from, { type: 'migrate', vm: 'db', options, ids }, () => {});
    yield* expectFullSpeedWhileHeld();
    op.begin(from, { type: 'cutover', ...ids }, () => {});
    while (!qemu.threadThrottle.isOn) yield* op.sleep(0.001);
    op.site.agents.tcp.reset(from, to, [from, to]);
    yield* expectFullSpeedWhileHeld();
  });
});
