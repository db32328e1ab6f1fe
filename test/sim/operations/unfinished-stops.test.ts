/** A host loses power while it waits for a guest to obey the power button. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import type { SimQemu } from '../../../sim/hypervisor/qemu/qemu.ts';
import { protectVms } from '../../../sim/operations/tasks/leases.ts';
import { eventColumns } from '../../../src/protocols/events/wording.ts';
import { playStory, untilVmsRun } from './story.ts';

const vm = 'db';

for (const features of [
  ['fencing'],
  ['fencing', 'domains'],
  ['fencing', 'pbft'],
  ['protection'],
] as const) {
  it(`with ${features.join(' and ')}, another host finishes the stop, and the VM can start again`, () => {
    const hosts = features.at(-1) === 'pbft' ? 4 : 3;
    const options = { features: ['sharedDisk', ...features], durationSec: 600, hosts } as const;
    const result = playStory(options, function* (op) {
      yield* untilVmsRun(op);
      if (features[0] === 'protection') yield* protectVms(op);
      yield* op.sleep(5);
      const copy = op.site.copies.of(vm)[0]?.process as SimQemu;
      const survivor = op.site.world.hostAt((copy.simHost.index + 1) % hosts);
      copy.ignoresPowerButton = true;
      op.begin(copy.simHost, { type: 'stop', vm, force: false }, () => {});
      yield* op.sleep(2);
      op.site.machine(copy.simHost).powerOff(500_000_000, true);
      for (let waited = 0; waited < 200 && op.ownerOf(survivor, vm) !== null; waited++)
        yield* op.sleep(1);
      assert.deepEqual(
        [op.ownerOf(survivor, vm)?.name, op.hostOf(vm)?.name],
        [undefined, undefined],
      );
      const [failover, stop] = op.site.agents.node(survivor)?.events.list({ vm }).slice(-2) ?? [];
      assert.match(eventColumns(failover ?? assert.fail()).why, /it stays off/);
      assert.deepEqual([stop?.kind, stop?.result], ['stop', 'done']);
      assert.ok((yield* op.run(survivor, { type: 'start', vm })).ok);
      op.site.world.violate('story', 'ended');
    });
    assert.equal(result, 'story: ended');
  });
}
