/**
 * `dwcp bench mode-switch`: the cost of changing a link's mode while pages flow between two processes. The benchmark
 * runs over loopback and, as root, over the lab's `wan`. Bytes are counted at the receiver, and passes follow each
 * other without a gap. Forced changes are timed on both paths, and detection only on the `wan`.
 * A lost or doubled byte fails the run.
 */

import { withCleanUp } from '../../src/lab/interruption.ts';
import { startWan, type Wan } from '../../src/lab/wan/wan.ts';
import { DEFAULT_MODE_THRESHOLDS } from '../../src/protocols/link/mode-classifier.ts';
import { DEFAULT_MODE_CHANGE_LIMITS } from '../../src/protocols/link/mode-governor.ts';
import { assert } from '../../src/util/assert.ts';
import type { Bench, BenchDocument, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument, sideResult } from '../harness.ts';
import {
  awaitChange,
  EFFECTIVE_WITHIN_MS,
  forceMode,
  type SwitchSample,
  WITHIN_MS,
  withModePair,
} from './mode-switch-pair.ts';

const MIB = 2 ** 20;
const RULES = { ...DEFAULT_MODE_THRESHOLDS, ...DEFAULT_MODE_CHANGE_LIMITS };

interface NetworkPath {
  readonly name: string;
  readonly regionBytes: number;
  readonly wan: Wan | null;
}

export const modeSwitchBench: Bench = {
  name: 'mode-switch',
  describe:
    "a change of a link's mode under traffic: time to detect it, to apply it, and the stall",
  run,
};

async function run(options: BenchRunOptions): Promise<BenchDocument> {
  const { quick, onProgress } = options;
  const loopback = { name: 'loopback', regionBytes: (quick ? 16 : 64) * MIB, wan: null };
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
      const networkPath = { name: 'wan', regionBytes: 8 * MIB, wan };
      for (const count of streams) results.push(...(await forced(networkPath, count, 6, options)));
      results.push(await detected(networkPath, options));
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
  const samples: SwitchSample[] = [];
  await withModePair(
    { ...networkPath, streams, mode: 'datacenter', rules: RULES },
    async (pair) => {
      for (let index = 0; index < switches; index += 1) {
        const sample = await forceMode(pair, index % 2 === 0 ? 'internet' : 'datacenter');
        samples.push(sample);
        onProgress(
          `${networkPath.name} streams=${streams} ${sample.to}: ${JSON.stringify(sample)}`,
        );
      }
    },
  );
  const label = `${networkPath.name} streams=${streams}`;
  const late = samples.filter(({ effectiveMs }) => effectiveMs === null).length;
  const withinSec = EFFECTIVE_WITHIN_MS / 1000;
  if (late > 0) onProgress(`${label}: ${late} changes were not effective within ${withinSec} s`);
  const applied = samples.map(({ appliedMs }) => appliedMs);
  // A change that timed out counts as the full time-out.
  const effective = samples.map(({ effectiveMs }) => effectiveMs ?? EFFECTIVE_WITHIN_MS);
  const stalls = samples.map(({ stallMs }) => stallMs ?? EFFECTIVE_WITHIN_MS);
  return [
    sideResult(`${label}: decision applied`, 'ms', false, applied),
    sideResult(`${label}: effective on every stream`, 'ms', false, effective),
    sideResult(`${label}: receiver stall`, 'ms', false, stalls),
  ];
}

/** The time that an automatic link, starting in datacenter mode, takes to detect the WAN. */
async function detected(
  networkPath: NetworkPath,
  { onProgress }: BenchRunOptions,
): Promise<BenchResult> {
  const samples: number[] = [];
  for (let index = 0; index < 3; index += 1) {
    await withModePair(
      { ...networkPath, streams: 8, mode: 'auto', rules: RULES },
      async ({ a }) => {
        const change = await awaitChange(a, ({ outcome }) => outcome === 'agreed', WITHIN_MS);
        if (change === null) {
          samples.push(WITHIN_MS);
          onProgress(`${networkPath.name}: no change was decided within ${WITHIN_MS / 1000} s`);
          return;
        }
        assert(change.to === 'internet' || change.to === 'hybrid', `the wan is no ${change.to}`);
        samples.push(change.detectedMs ?? 0);
        onProgress(`${networkPath.name} detected ${change.to}: ${change.reason}`);
      },
    );
  }
  return sideResult(`${networkPath.name}: detection, of samples that agree`, 'ms', false, samples);
}
