import assert from 'node:assert/strict';
import type { Lease } from '../../../src/api.ts';
import type { EmbedderCase } from '../../conformance/embedder/cluster.ts';
import { candidacyCases, electionCases } from '../../conformance/embedder/elections.ts';
import { runOnSimulatedNodes } from './run-cases.ts';

const lagging: EmbedderCase = {
  name: 'a write with ifHeld stays in order on a host that has not yet received any lease',
  async run(cluster) {
    const notes = cluster.node('host-2').documents('notes', { parse: String });
    await notes.put('x', 'before');
    cluster.isolate('host-2');
    const lease = await new Promise<Lease>((resolve) => {
      void cluster.node('host-0').elect('job', { ttlMs: 3_600_000 }, (term) => resolve(term.lease));
    });
    const writes = [
      notes.put('x', 'first', { timeoutMs: 60_000, ifHeld: { ...lease } }),
      notes.put('x', 'second', { timeoutMs: 60_000 }),
    ];
    cluster.heal();
    await Promise.all(writes);
    assert.equal((await notes.get('x'))?.value, 'second');
  },
};

runOnSimulatedNodes([...electionCases, ...candidacyCases, lagging]);
