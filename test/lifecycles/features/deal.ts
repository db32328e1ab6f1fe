import { readFileSync } from 'node:fs';
import { Draw } from '../../integration/faults/draw.ts';
import { DISK_FEATURES } from './disks.ts';
import type { Feature } from './feature.ts';
import { NETWORK_FEATURES } from './networks.ts';
import { PROCESS_FEATURES } from './process.ts';

const FEATURES = [...NETWORK_FEATURES, ...PROCESS_FEATURES, ...DISK_FEATURES];
const SEEDS_PER_DEAL = 4;
const isRealRoot = readFileSync('/proc/self/uid_map', 'utf8').includes(String(2 ** 32 - 1));

/** Deals all features among seeds 1 to 4, again among 5 to 8, and so on. */
export function featuresOf(seed: number): readonly Feature[] {
  // A generator of its own, so that a new feature does not change what happens in any life.
  const draw = new Draw(~Math.ceil(seed / SEEDS_PER_DEAL));
  const dealt = FEATURES.filter(() => draw.below(SEEDS_PER_DEAL) === seed % SEEDS_PER_DEAL);
  return dealt.filter(({ needsRealRoot }) => isRealRoot || !needsRealRoot);
}
