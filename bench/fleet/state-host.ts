/** One host process of `bench state-sync`: a complete dwcp node. */

import { randomBytes } from 'node:crypto';
import { type StartNodeOptions, startNode } from '../../src/index.ts';
import { sha256Hex } from '../../src/system/sha256.ts';
import { assert } from '../../src/util/assert.ts';
import { childPlan, serve } from '../child.ts';
import { SELDOM, until } from '../until.ts';

export type StateHost = typeof functions;

const NAME = 'bench';
const node = await startNode(childPlan<StartNodeOptions>());

const functions = {
  linked: () =>
    until(() => node.peers().every(({ connected }) => connected), 'all links stand', SELDOM),

  /** Sends new data to all other hosts. */
  async publish(content: 'random' | 'text', sizeBytes: number) {
    const bytes = content === 'random' ? randomBytes(sizeBytes) : table(sizeBytes);
    const to = node.peers().map(({ id }) => id);
    const startedMs = performance.now();
    const { hosts, storedBytes } = await node.state.publish(NAME, bytes, { to });
    const seconds = (performance.now() - startedMs) / 1000;
    assert(
      hosts.every(({ fetchedBytes }) => fetchedBytes === storedBytes),
      'every byte travelled',
    );
    return { digest: sha256Hex(bytes), seconds, storedBytes };
  },

  /** Resolves with the state's digest, and removes it, so that the next run finds nothing. */
  async take(origin: string) {
    const bytes = await node.state.read({ origin, name: NAME });
    await node.state.remove({ origin, name: NAME });
    return bytes && sha256Hex(bytes);
  },
};
serve(functions);

/** Lines of JSON, as a table of VMs would be. */
function table(sizeBytes: number): Uint8Array {
  const bytes = Buffer.alloc(sizeBytes);
  const draw = (bound: number): number => Math.floor(Math.random() * bound);
  for (let at = 0; at < sizeBytes; ) {
    at += bytes.write(
      `{"vm":"vm-${draw(1e6)}","owner":"host-${draw(1e3)}","epoch":${draw(50)},"state":"running"}\n`,
      at,
    );
  }
  return bytes;
}
