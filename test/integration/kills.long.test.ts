/**
 * One guest of each kind migrates from host to host. In every migration an agent is killed or a
 * connection is cut at a named step. The same guest is used throughout, so a lost or repeated
 * operation stays visible to the end. A run picks half of the steps for the memory guest and a
 * quarter for QEMU. The gate picks half as many, because its seeds also strike at these steps.
 * `DWCP_SEED` replays a run, and `DWCP_KILLS` sets the number of migrations per guest.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isGate } from '../util/gate.ts';
import { seed } from '../util/seed.ts';
import { type Arm, memoryArm, qemuArm } from './faults/arms.ts';
import { Draw } from './faults/draw.ts';
import { FaultyMigrations } from './faults/faulty-migrations.ts';
import { type Scenario, scenarios } from './faults/scenarios.ts';

function outlives(make: () => Arm, share: number): void {
  const count = Number(process.env['DWCP_KILLS'] ?? Math.ceil(scenarios.length * share));
  const arm = make();
  const name = `a ${arm.kind} VM survives ${count} migrations with a killed agent or a cut connection, seed ${seed}`;
  test(name, { timeout: 1_200_000 }, async (t) => {
    const order = new Draw(seed).shuffled(scenarios);
    const migrations = await FaultyMigrations.start(arm);
    try {
      for (let index = 0; index < count; index += 1) {
        const scenario = order[index % order.length];
        assert.ok(scenario !== undefined);
        let passed = false;
        await t.test(
          `migration ${index} survives its injected fault: ${nameOf(scenario)}`,
          async () => {
            await migrations.fail(scenario, new Draw(seed * 1000 + index));
            passed = true;
          },
        );
        // Stop at the first failure, because the next migration would start from a broken state.
        if (!passed) break;
      }
    } finally {
      await migrations.stop();
    }
  });
}

function nameOf({ action, victim, seenBy, step, isClaimed }: Scenario): string {
  const where = seenBy === victim ? step : `${step} at the ${seenBy}`;
  return `${action} at the ${victim} ${where}${isClaimed ? ', claimed' : ''}`;
}

test('there are at least 50 fault scenarios to choose from', () =>
  assert.ok(scenarios.length >= 50));

const memoryShare = isGate ? 1 / 4 : 1 / 2;
outlives(memoryArm, memoryShare);
outlives(qemuArm, memoryShare / 2);
