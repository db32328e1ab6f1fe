import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LargePacketCheck } from '../../../src/actors/link/large-packets.ts';
import type { LinkContext } from '../../../src/actors/link/messages.ts';
import type { BulkLink } from '../../../src/ports/transport.ts';
import { onWorld, SECOND_US } from './links-world.ts';

test('large packets count as dropped until a probe arrives, and no probe stays open', () => {
  let [nowUs, openProbes, deliveredBytes] = [0, 0, 0];
  let timerUs: number | null = 0;
  const probe: BulkLink['probe'] = () => {
    openProbes += 1;
    const close = (): void => {
      openProbes -= 1;
    };
    return { progress: () => ({ deliveredBytes, rates: [] }), close };
  };
  const setTimer = (_name: string, atUs: number): void => {
    timerUs = atUs;
  };
  const check = new LargePacketCheck({ probe } as BulkLink, false);
  const runUntil = (endUs: number): void => {
    while (timerUs !== null && timerUs <= endUs) {
      [nowUs, timerUs] = [timerUs, null];
      check.step({ nowUs: () => nowUs, setTimer } as unknown as LinkContext);
    }
  };
  runUntil(1e6);
  assert.equal(check.areDropped, false);
  runUntil(10e6);
  assert.equal(check.areDropped, true);
  deliveredBytes = 2 ** 16;
  runUntil(16e6);
  assert.deepEqual([check.areDropped, openProbes, timerUs], [false, 0, null]);
});

onWorld(
  'a link that breaks although nobody restarts names the MTU, until that is fixed',
  (world) => {
    world.network.carriesProbes = false;
    const a = world.start('a', ['b']);
    world.start('b', ['a']);
    const errors = (type: 'linkDown' | 'linkTrouble'): readonly (string | undefined)[] =>
      a.reports.flatMap((report) => (report.type === type ? [report.error?.message] : []));
    const breakLink = (): void => {
      world.run(4 * SECOND_US);
      world.network.resetNewest(4);
    };
    breakLink();
    assert.deepEqual(errors('linkTrouble'), []);
    breakLink();
    world.run(SECOND_US);
    for (const type of ['linkDown', 'linkTrouble'] as const)
      assert.match(`${errors(type).at(-1)}`, /carries small packets to b, but drops large ones/);
    world.network.carriesProbes = true;
    world.until(() => errors('linkTrouble').at(-1) === undefined);
  },
);
