/**
 * The cost per host of a large cluster: simulated with up to 10,000 hosts, and with real agents on
 * this machine.
 */
import type { Bench, BenchResult } from '../document.ts';
import { benchDocument, sideResult } from '../harness.ts';
import { resolveSettings } from '../settings.ts';
import { atMost } from '../statistics.ts';
import { measureAgents } from './agents.ts';
import { parseCounts } from './counts.ts';
import { measureLoss, measureSimulated } from './simulated.ts';

/**
 * `simulated`, `lossy` and `agents` are host counts, and `none` skips that part. `loss`, `idle` and
 * `moves` are seconds.
 */
const FULL = {
  simulated: '100,1000,10000',
  repetitions: '5',
  lossy: '1000',
  loss: '3600',
  agents: '50',
  idle: '60',
  moves: '600',
};
const QUICK = {
  simulated: '20,40',
  repetitions: '1',
  lossy: '20',
  loss: '30',
  agents: '4',
  idle: '1',
  moves: '1',
};
const DAY_SECONDS = 86_400;

export const fleetBench: Bench = {
  name: 'fleet',
  describe:
    'messages, bytes and processor time per host in large clusters; real agents that migrate VMs',
  takesSettings: true,
  async run({ quick, settings: asked, onProgress }) {
    const settings = resolveSettings(quick ? QUICK : FULL, asked);
    const [repetitions = 1] = parseCounts(settings, 'repetitions', 1, 10);
    const [lossSeconds = 1] = parseCounts(settings, 'loss', 1, DAY_SECONDS);
    const [idleSeconds = 1] = parseCounts(settings, 'idle', 1, DAY_SECONDS);
    const [migrationSeconds = 1] = parseCounts(settings, 'moves', 1, DAY_SECONDS);
    const lossy = parseCounts(settings, 'lossy', 20, 10_000);
    const real = parseCounts(settings, 'agents', 4, 1_000);
    const bySize: (readonly BenchResult[])[] = [];
    for (const hosts of parseCounts(settings, 'simulated', 20, 10_000)) {
      onProgress(`simulating ${hosts} hosts`);
      bySize.push(await measureSimulated(hosts, repetitions));
    }
    const results = bySize.flat();
    if (bySize.length > 1)
      results.push(rateSpreadResult(bySize.map(([messages]) => messages?.ours.median ?? 0)));
    for (const hosts of lossy) {
      onProgress(`simulating ${hosts} hosts under loss`);
      results.push(measureLoss(hosts, lossSeconds));
    }
    for (const agents of real)
      results.push(...(await measureAgents({ agents, idleSeconds, migrationSeconds, onProgress })));
    return benchDocument('fleet', results);
  },
};

function rateSpreadResult(rates: readonly number[]): BenchResult {
  const ratio = Math.max(...rates) / Math.min(...rates);
  const result = sideResult(
    'idle messages of membership per host: most by least over the sizes',
    'ratio',
    false,
    [ratio],
  );
  return { ...result, targets: [atMost('flat within 5 %', 1.05, ratio)] };
}
