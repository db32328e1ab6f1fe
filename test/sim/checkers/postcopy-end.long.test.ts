/**
 * The link breaks at the very end of a post-copy in the `migration` scenario. Random faults hardly
 * ever hit that moment, so this test aims at it.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimQemuProcess } from '../../../sim/hypervisor/qemu/process.ts';
import type { SimQemu } from '../../../sim/hypervisor/qemu/qemu.ts';
import { simulate } from '../../../sim/index.ts';
import { migrationScenario } from '../../../sim/scenarios/migration.ts';
import type { World } from '../../../sim/world/world.ts';
import { SourceMachine } from '../../../src/protocols/migration/source.ts';
import { succeeded } from '../../../src/util/errors.ts';
import { planted } from '../planted.ts';

/** Long enough for the links to break and for the cluster to lose its leader. */
const CUT_US = 12_000_000;
const SEEDS = 200;

type Execute = SimQemuProcess['execute'];

const small = { hosts: 3, timing: { chaosUs: 10_000_000 }, workload: { operations: 200 } };

function isolateEveryHost(world: World): void {
  for (const { index, name } of world.hosts) {
    world.network.cut([index], false, 1);
    const heal = (): void => world.network.cut([index], false, -1);
    world.schedule(world.nowUs + CUT_US, 'fault', name, null, heal);
  }
}

/**
 * Cuts every link just before a destination QEMU that already has all memory is resumed. From then
 * on that QEMU reports `status` for its migration. Returns whether a source finished only because
 * it kept asking the destination.
 */
function endsByAsking(seed: number, status: string): boolean {
  let struck: SimQemu | null = null;
  let hasEnded = false;
  const cutting = (original: Execute): Execute =>
    function (this: SimQemuProcess, name, args, done) {
      const { qemu } = this;
      if (struck === null && qemu.settings.has('postcopy-ram')) {
        // The paused source sends all of its memory before the commit, as it does if that is slow.
        if (name === 'stop') qemu.pageUs = 1;
        if (name === 'cont' && qemu.receiving?.status === 'completed') {
          struck = qemu;
          isolateEveryHost(qemu.simHost.world);
        }
      }
      const isAsked = qemu === struck && name === 'query-migrate' && qemu.sending === null;
      original.call(this, name, args, (answer) =>
        done(isAsked && answer.ok ? succeeded({ status }) : answer),
      );
    };
  const watching = (step: SourceMachine['step']): SourceMachine['step'] =>
    function (this: SourceMachine, input) {
      const { phase, failure } = this;
      const seemedHealthy = phase === 'postcopy' && failure === null;
      const effects = step.call(this, input);
      hasEnded ||= seemedHealthy && input.type === 'timer' && this.phase === 'releasing';
      return effects;
    };
  planted(SimQemuProcess.prototype, 'execute', cutting, () =>
    planted(SourceMachine.prototype, 'step', watching, () => {
      const { violation } = simulate(migrationScenario({ hasPostcopy: true }), { seed, ...small });
      assert.equal(violation, null, `seed ${seed}: ${violation?.message}`);
    }),
  );
  return hasEnded;
}

test('a source ends its migration although the last reply of the destination QEMU is lost', () => {
  let seed = 1;
  for (; !endsByAsking(seed, 'completed'); seed += 1) assert.ok(seed < SEEDS, 'no reply was lost');
  // QEMU reports only its latest migration, which may be a later one that was cancelled.
  assert.ok(endsByAsking(seed, 'cancelled'));
});
