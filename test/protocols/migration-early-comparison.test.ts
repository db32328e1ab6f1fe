import assert from 'node:assert/strict';
import { test } from 'node:test';
import { succeeded } from '../../src/util/errors.ts';
import { assertMigrated } from './migration-scenes.ts';
import { MigrationWorld, type WorldOptions } from './migration-world/migration-world.ts';

const PAGES = 300_000;

/** `steps` lists what the source does to the VM and its pages, up to the pause. */
function worldWith(options: Partial<WorldOptions>) {
  const steps: string[] = [];
  const world = new MigrationWorld({
    verify: 'after',
    pageCount: PAGES,
    canResend: true,
    tamper: (effect) => {
      if (effect.type === 'round' || effect.type === 'stopAndCopy') steps.push(effect.type);
      if (effect.type === 'earlyDigests' && effect.firstPage === 0) steps.push('compare');
      if (effect.type === 'resend') steps.push(`resend ${effect.runs.join(' ')}`);
      return [effect];
    },
    ...options,
  });
  return { world, steps };
}

test('a page that differs while the VM runs is sent again before the pause', () => {
  for (const damagedPage of [0, 8191, 200_001, PAGES - 1]) {
    const { world, steps } = worldWith({ damagedPage });
    while (world.source.phase !== 'stopAndCopy') assert.ok(world.advance(0));
    assert.deepEqual(steps, [
      'round',
      'compare',
      `resend ${damagedPage},1`,
      'round',
      'stopAndCopy',
    ]);
  }
});

test('the rounds that only shorten the downtime come after the comparison', () => {
  // At 1 GB/s, the rest takes 100 ms after the first two rounds, and then nothing.
  const { world, steps } = worldWith({
    roundReport: (round) => ({
      sentPages: round === 1 ? 250_000 : 25_000,
      elapsedUs: round === 1 ? 1_000_000 : 100_000,
      remainingBytes: round <= 2 ? 100e6 : 0,
      stopped: false,
    }),
  });
  while (world.source.phase !== 'stopAndCopy') assert.ok(world.advance(0));
  assert.deepEqual(steps, ['round', 'compare', 'round', 'round', 'stopAndCopy']);
});

test('a comparison that a broken link interrupts is repeated from its start', () => {
  const { world, steps } = worldWith({});
  while (!steps.includes('compare')) assert.ok(world.advance(0));
  for (let count = 0; count < 5; count += 1) world.advance(0);
  world.inject('linkDown');
  world.inject('linkUp');
  while (world.advance(0));
  assertMigrated(world);
  assert.deepEqual(steps, [
    'round',
    'compare',
    'round',
    'round',
    'compare',
    'round',
    'stopAndCopy',
  ]);
});

test('a result for pages that were not sent aborts the migration', () => {
  const outcome = succeeded(new Uint8Array(PAGES));
  const { world } = worldWith({
    tamperInput: (input) =>
      input.type === 'message' && input.message.type === 'earlyResult'
        ? { ...input, message: { ...input.message, outcome } }
        : input,
  });
  while (world.advance(0));
  assert.deepEqual([world.settledBy, world.guest.copies.source], ['stayed', 'running']);
});
