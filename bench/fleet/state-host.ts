/**
 * One host process of `bench state-sync`: a complete dwcp node, controlled over the IPC channel of
 * `fork`.
 */
import { randomBytes } from 'node:crypto';
import { type StartNodeOptions, startNode } from '../../src/index.ts';
import { sha256Hex } from '../../src/system/sha256.ts';
import { assert } from '../../src/util/assert.ts';
import { SELDOM, until } from '../until.ts';

export type StateOrder =
  | {
      readonly type: 'publish';
      readonly content: 'random' | 'text';
      readonly sizeBytes: number;
      readonly to: readonly string[];
    }
  /** Reads the state back and removes it, so that the next run finds nothing. */
  | { readonly type: 'take'; readonly origin: string };

export interface StateAnswer {
  /** SHA-256 of the whole state. */
  readonly digest: string;
  readonly seconds?: number;
  readonly storedBytes?: number;
}

const NAME = 'bench';
const node = await startNode(JSON.parse(process.argv[2] ?? '') as StartNodeOptions);

async function executeOrder(order: StateOrder): Promise<StateAnswer> {
  if (order.type === 'take') {
    const state = { origin: order.origin, name: NAME };
    const bytes = await node.state.read(state);
    await node.state.remove(state);
    return { digest: bytes === null ? 'absent' : sha256Hex(bytes) };
  }
  const { content, sizeBytes, to } = order;
  const bytes = content === 'random' ? randomBytes(sizeBytes) : table(sizeBytes);
  const startedMs = performance.now();
  const { hosts, storedBytes } = await node.state.publish(NAME, bytes, { to });
  const seconds = (performance.now() - startedMs) / 1000;
  assert(
    hosts.every(({ fetchedBytes }) => fetchedBytes === storedBytes),
    'every byte travelled',
  );
  return { digest: sha256Hex(bytes), seconds, storedBytes };
}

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

process.once('disconnect', () => process.exit());
process.on('message', async (order: StateOrder) => process.send?.(await executeOrder(order)));
await until(
  async () => node.peers().every(({ connected }) => connected),
  'all links stand',
  SELDOM,
);
process.send?.({ digest: '' } satisfies StateAnswer);
