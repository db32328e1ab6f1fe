/**
 * Runs on host a of an emulated link. It starts three agents, with b on the other host, and
 * migrates a guest from a to b.
 */
import { assert } from '../../src/util/assert.ts';
import { startCluster } from '../util/cluster.ts';

const [addressA = '', addressB = '', ...enterB] = process.argv.slice(2);
const MEMORY_BYTES = 48 * 2 ** 20;

const cluster = await startCluster({
  hosts: { a: addressA, b: addressB, c: addressA },
  prefix: (node) => (node === 'b' ? enterB : []),
});
try {
  const client = cluster.clients.get('a');
  assert(client !== undefined, 'agent a runs');
  const guest = { memoryBytes: MEMORY_BYTES, dirtyBytesPerSec: 4 * 2 ** 20, zeroShare: 0 };
  await client.startGuest('memory', 'traveller', guest);
  const receipt = await client.migrate('traveller', { to: 'b' }, () => undefined);
  const at = await cluster.clients.get('b')?.guests();
  console.log(JSON.stringify({ ...receipt, guestsAtB: at?.map(({ name }) => name) }));
} finally {
  await cluster.stop();
}
