/**
 * `node dist/test/lab/libvirt/campaign.js [FIRST..LAST]` migrates a libvirt VM once per seed, while
 * the link is cut or a relay is killed. The seed picks the mode, the fault and its time. How far
 * the migration has got by then depends on the machine.
 */
import assert from 'node:assert/strict';
import { setTimeout as delay } from 'node:timers/promises';
import { randomOf } from '../../../bench/headline/key-value/guest-content.ts';
import type { RelayHost } from './relay-host.ts';
import { type MigrationResult, type RelayLab, SMALL_GUEST, withRelayLab } from './relay-lab.ts';

/** Post-copy is left out, because by design it loses the guest if a relay dies. */
const MODES = [[], ['--parallel'], ['--copy-storage-synchronous-writes']];
const SHORT_CUT_MS = 1_500;
/** Longer than a link's silence timeout, so that the relays have to reconnect. */
const LONG_CUT_MS = 17_000;
const FAULTS = [
  'cut',
  'cut',
  'cut',
  'long cut',
  'source',
  'source',
  'destination',
  'destination',
] as const;

async function cut({ stock }: RelayLab, forMs: number): Promise<void> {
  await stock.cut('a');
  await delay(forMs);
  await stock.heal('a');
}

async function kill(lab: RelayLab, host: RelayHost): Promise<void> {
  await host.killRelay();
  await lab.startRelay(host);
}

async function migrateUnderFault(
  lab: RelayLab,
  seed: number,
  withinMs: number,
): Promise<MigrationResult> {
  const random = randomOf(seed);
  const flags = MODES[random() % MODES.length] ?? [];
  const fault = FAULTS[random() % FAULTS.length] ?? 'cut';
  const atMs = Math.round((random() / 2 ** 32) * withinMs);
  const victim = fault === 'source' || fault === 'destination' ? lab[fault] : null;
  const strike = (): Promise<void> =>
    victim === null ? cut(lab, fault === 'cut' ? SHORT_CUT_MS : LONG_CUT_MS) : kill(lab, victim);
  const [migration] = await Promise.all([lab.migrate('sockets', flags), delay(atMs).then(strike)]);
  const { error, totalMs } = migration;
  console.log(JSON.stringify({ seed, flags, fault, atMs, totalMs: Math.round(totalMs), error }));
  // After a long cut libvirt may begin before the link is back, and is refused.
  assert.ok(error === null || fault !== 'cut', 'a short cut ended a move');
  await Promise.all([lab.source.linked(), lab.destination.linked()]);
  return migration;
}

const [first = 0, last = first] = (process.argv[2] ?? '1..100').split('..').map(Number);
assert.ok(first <= last, 'seeds are written as FIRST..LAST');
await withRelayLab('metro', SMALL_GUEST, async (lab) => {
  await lab.startRelays();
  // The third migration runs with a warm cache, like all later ones.
  await lab.migrate('sockets');
  await lab.migrate('sockets');
  const usual = await lab.migrate('sockets');
  assert.equal(usual.error, null);
  let migratedCount = 0;
  // Time the faults by the fastest migration. A slow first one would place them after later
  // migrations have ended.
  let fastestMs = usual.totalMs;
  for (let seed = first; seed <= last; seed += 1) {
    const { error, totalMs } = await migrateUnderFault(lab, seed, fastestMs);
    if (error !== null) continue;
    migratedCount += 1;
    fastestMs = Math.min(fastestMs, totalMs);
  }
  console.log(
    `${migratedCount} moved, ${last - first + 1 - migratedCount} stayed: no bad block, the guest in one place each time`,
  );
});
