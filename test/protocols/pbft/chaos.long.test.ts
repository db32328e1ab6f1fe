import { test } from 'node:test';
import { runChaos } from './chaos.ts';

const SEEDS = Number(process.env['DWCP_PBFT_SEEDS'] ?? 15);

for (const members of [4, 6, 7]) {
  test(`${members} members agree, and accuse no member, despite crashes, message loss and partitions`, () => {
    for (let seed = 1; seed <= SEEDS; seed += 1) {
      try {
        runChaos({ seed, members });
      } catch (cause) {
        throw new Error(`seed ${seed}`, { cause });
      }
    }
  });
}
