/**
 * `npm run eras -- --seeds 1..20` switches real agents from Raft to PBFT and back, and prints one
 * JSON line per seed.
 */
import { parseArgs } from 'node:util';
import { parseSeeds } from '../../src/cli/sim/seeds.ts';
import { roundTrip } from './round-trip.ts';

const { values } = parseArgs({ options: { seeds: { type: 'string', default: '1..20' } } });
const seeds = parseSeeds(values.seeds);
let faults = 0;
for (const seed of seeds) {
  const trip = await roundTrip(seed);
  console.log(JSON.stringify(trip));
  if (trip.fault !== null) faults += 1;
}
console.log(JSON.stringify({ ok: faults === 0, runs: seeds.length, faults }));
process.exit(faults === 0 ? 0 : 1);
