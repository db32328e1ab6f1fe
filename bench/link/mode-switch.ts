/**
 * `dwcp bench mode-switch`: the cost of changing a link's mode while pages flow between two processes. The benchmark
 * runs over loopback and, as root, over the lab's `wan`. Bytes are counted at the receiver, and passes follow each
 * other without a gap. Forced changes are timed on both paths, and detection only on the `wan`.
 */

import { withCleanUp } from '../../src/lab/interruption.ts';
import { startWan, type Wan } from '../../src/lab/wan/wan.ts';
import { DEFAULT_MODE_THRESHOLDS } from '../../src/protocols/link/mode-classifier.ts';
import { DEFAULT_MODE_CHANGE_LIMITS } from '../../src/protocols/link/mode-governor.ts';
import { assert } from '../../src/util/assert.ts';
import type { BenchDocument, BenchResult, BenchRunOptions, Target } from '../document.ts';
import { benchDocument, sideResult } from '../harness.ts';
import { atMost, median } from '../statistics.ts';
import { EFFECTIVE_WITHIN_MS, ModePair, type SwitchSample, WITHIN_MS } from './mode-switch-pair.ts';

const MIB = 2 ** 20;
const RULES = { ...DEFAULT_MODE_THRESHOLDS, ...DEFAULT_MODE_CHANGE_LIMITS };
/** Short waits let a run of half a minute see more than one change. */
const FLAPPING_RULES = { ...RULES, minStayMs: 2_000, coolDownMs: 1_000, maxPerMinute: 3 };
const FLAPS = 8;
const FLAP_MS = 4_000;
const APPLIED_TARGET_MS: ReadonlyMap<number, number> = new Map([
  [8, 5],
  [32, 10],
]);
const SLACK_MS = 20;

interface NetworkPath {
  readonly name: string;
  readonly rttMs: number;
  readonly regionBytes: number;
  readonly wan: Wan | null;
}

export const modeSwitchBench: {
  readonly name: string;
  readonly describe: string;
  run(options: BenchRunOptions): Promise<BenchDocument>;
} = {
  name: 'mode-switch',
  describe:
    'a change of a link mode under traffic: applied, effective, stall, bytes lost or doubled',
  run,
};

async function run(options: BenchRunOptions): Promise<BenchDocument> {
  const { quick, onProgress } = options;
  const loopback = { name: 'loopback', rttMs: 0, regionBytes: (quick ? 16 : 64) * MIB, wan: null };
  const results: BenchResult[] = [];
  const streams = quick ? [8] : [8, 32];
  const switches = quick ? 2 : 10;
  for (const count of streams) results.push(...(await forced(loopback, count, switches, options)));
  if (quick) return benchDocument('mode-switch', results);
  const wan = await startWan({ profile: 'wan' }).catch((error: unknown) => {
    onProgress(`without the wan: ${String(error)}`);
    return null;
  });
  if (wan === null) return benchDocument('mode-switch', results);
  await withCleanUp(
    () => wan.stop(),
    async () => {
      const networkPath = { name: 'wan', rttMs: wan.shape.roundTripMs, regionBytes: 8 * MIB, wan };
      for (const count of streams) results.push(...(await forced(networkPath, count, 6, options)));
      results.push(await detected(networkPath, options));
      results.push(await flapping(networkPath, wan, options));
    },
  );
  return benchDocument('mode-switch', results);
}

/** Forces the mode back and forth. Each change starts when the previous change has taken effect. */
async function forced(
  networkPath: NetworkPath,
  streams: number,
  switches: number,
  { onProgress }: BenchRunOptions,
): Promise<BenchResult[]> {
  const pair = await ModePair.start({ ...networkPath, streams, mode: 'datacenter', rules: RULES });
  const samples: SwitchSample[] = [];
  const { lostBytes, doubledBytes } = await pair.measureDamageDuring(async () => {
    for (let index = 0; index < switches; index += 1) {
      const sample = await pair.force(index % 2 === 0 ? 'internet' : 'datacenter');
      samples.push(sample);
      onProgress(`${networkPath.name} streams=${streams} ${sample.to}: ${JSON.stringify(sample)}`);
    }
  });
  const label = `${networkPath.name} streams=${streams}`;
  const late = samples.filter(({ effectiveMs }) => effectiveMs === null).length;
  const withinSec = EFFECTIVE_WITHIN_MS / 1000;
  if (late > 0) onProgress(`${label}: ${late} changes were not effective within ${withinSec} s`);
  const applied = samples.map(({ appliedMs }) => appliedMs);
  // A change that timed out counts as the full time-out.
  const effective = samples.map(({ effectiveMs }) => effectiveMs ?? EFFECTIVE_WITHIN_MS);
  const stalls = samples.map(({ stallMs }) => stallMs ?? EFFECTIVE_WITHIN_MS);
  const limit = APPLIED_TARGET_MS.get(streams) ?? 0;
  return [
    result(`${label}: decision applied`, applied, [atMost('p50 ms', limit, median(applied))]),
    result(`${label}: effective on every stream`, effective, [
      atMost(
        'p50 ms, 3 round trips and 20 ms',
        3 * networkPath.rttMs + SLACK_MS,
        median(effective),
      ),
      atMost(`changes not effective within ${withinSec} s`, 0, late),
    ]),
    result(`${label}: receiver stall`, stalls, [
      atMost('p50 ms, 1 round trip and 20 ms', networkPath.rttMs + SLACK_MS, median(stalls)),
    ]),
    {
      ...sideResult(
        `${label}: bytes moved right, lost and doubled beside them`,
        'share',
        true,
        [1],
      ),
      targets: [atMost('lost bytes', 0, lostBytes), atMost('doubled bytes', 0, doubledBytes)],
    },
  ];
}

/** The time that an automatic link, starting in datacenter mode, takes to detect the WAN. */
async function detected(
  networkPath: NetworkPath,
  { onProgress }: BenchRunOptions,
): Promise<BenchResult> {
  const samples: number[] = [];
  for (let index = 0; index < 3; index += 1) {
    const pair = await ModePair.start({ ...networkPath, streams: 8, mode: 'auto', rules: RULES });
    await pair.measureDamageDuring(async () => {
      const change = await pair.changed();
      if (change === null) {
        samples.push(WITHIN_MS);
        onProgress(`${networkPath.name}: no change was decided within ${WITHIN_MS / 1000} s`);
        return;
      }
      assert(change.to === 'internet' || change.to === 'hybrid', `the wan is no ${change.to}`);
      samples.push(change.detectedMs ?? 0);
      onProgress(`${networkPath.name} detected ${change.to}: ${change.reason}`);
    });
  }
  return result(`${networkPath.name}: detection, of samples that agree`, samples, [
    atMost('p50 ms', 2_000, median(samples)),
  ]);
}

async function flapping(
  networkPath: NetworkPath,
  wan: Wan,
  { onProgress }: BenchRunOptions,
): Promise<BenchResult> {
  const settings = { ...networkPath, streams: 8, mode: 'auto', rules: FLAPPING_RULES } as const;
  const pair = await ModePair.start(settings);
  await pair.measureDamageDuring(async () => {
    for (let index = 0; index < FLAPS; index += 1) {
      const isFar = index % 2 === 0;
      await wan.set({ roundTripMs: isFar ? 160 : 4, rateBitsPerSec: isFar ? 50e6 : 900e6 });
      await new Promise((resolve) => setTimeout(resolve, FLAP_MS));
    }
  });
  const count = pair.changes;
  onProgress(`${networkPath.name} flapping: ${count} changes in ${(FLAPS * FLAP_MS) / 1000} s`);
  return {
    ...sideResult(`${networkPath.name}: flapping, changes and one`, 'changes', false, [count + 1]),
    targets: [atMost('changes a minute', FLAPPING_RULES.maxPerMinute, count)],
  };
}

function result(name: string, samples: readonly number[], targets: readonly Target[]): BenchResult {
  return { ...sideResult(name, 'ms', false, samples), targets };
}
