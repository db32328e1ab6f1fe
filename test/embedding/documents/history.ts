/** Runs random calls on documents in a simulated cluster under faults, and checks their history. */
import '../../../sim/tripwires.ts';
import assert from 'node:assert/strict';
import { isDeepStrictEqual } from 'node:util';
import {
  type AgentContext,
  checkLinearizability,
  type KvInput,
  models,
  type Operation,
  simulateCluster,
} from '../../../sim/index.ts';
import type { DwcpNode } from '../../../src/api/node.ts';
import type { Documents, StoredDocument } from '../../../src/api.ts';
import { DwcpError } from '../../../src/util/errors.ts';

/** After these errors a write may still take effect. Under PBFT, another voter may second it. */
const UNKNOWN = ['ERR_DWCP_TIMEOUT', 'ERR_DWCP_CLOSED', 'ERR_DWCP_CONSENT'];
const CALLS_PER_CLIENT = 60;

export interface HistoryOptions {
  readonly seed: number;
  /** Switches between Raft and PBFT during the calls, which needs four hosts. */
  readonly changesEngine?: boolean;
}

/** Shows that a run tested something. */
export interface Coverage {
  readonly answered: number;
  readonly lastEra: number;
}

export async function checkHistory({ seed, changesEngine }: HistoryOptions): Promise<Coverage> {
  const history = new History();
  let lastEra = 0;
  const { violation } = await simulateCluster({
    seed,
    hosts: changesEngine ? 4 : 3,
    agent: (node, context) =>
      Promise.all([
        history.watch(node),
        ...['x', 'x', 'y'].map((key) => history.client(node, key, context)),
        changesEngine && switchEngines(node, context),
      ]),
    settled: (nodes) => {
      lastEra = nodes[0]?.group().consensus?.era ?? 0;
      return history.isMirroredOn(nodes);
    },
  });
  assert.equal(violation, null, `seed ${seed}`);
  const { operations } = history;
  const { verdict, witness } = checkLinearizability(models.kv, operations, { maxMs: 120_000 });
  assert.equal(
    verdict,
    'linearizable',
    `seed ${seed}: ${verdict} ${JSON.stringify(witness?.operation)}`,
  );
  return { answered: operations.filter(({ returnUs }) => returnUs !== null).length, lastEra };
}

async function switchEngines(node: DwcpNode, { sleep }: AgentContext): Promise<void> {
  for (let left = 8; left > 0; left -= 1) {
    await sleep(700);
    const engine = node.group().consensus?.engine === 'raft' ? 'pbft' : 'raft';
    // Most of these requests fail, because another host's came first or is still needed.
    node.changeGroup({ type: 'consensus', engine }).catch(() => {});
  }
}

function numbers(node: DwcpNode): Documents<number> {
  return node.documents('numbers', { parse: Number });
}

/** Every write has a value of its own, so a revision stands for one value. */
class History {
  readonly operations: Operation<KvInput>[] = [];
  readonly #valueByRevision = new Map<number, number>();
  readonly #mirrors = new Map<DwcpNode, Map<string, unknown>>();
  /** Hosts' clocks differ, so the history counts events instead. */
  #now = 0;

  watch(node: DwcpNode): void {
    const mirror = new Map<string, unknown>();
    numbers(node).changes$.subscribe((change) => {
      if (change.value === null) return void mirror.delete(change.name);
      this.#saw(change);
      mirror.set(change.name, change);
    });
    this.#mirrors.set(node, mirror);
  }

  async isMirroredOn(nodes: readonly DwcpNode[]): Promise<boolean> {
    for (const node of nodes) {
      const listed = new Map((await numbers(node).list()).map((each) => [each.name, each]));
      if (!isDeepStrictEqual(this.#mirrors.get(node), listed)) return false;
    }
    return true;
  }

  async client(node: DwcpNode, key: string, { sleep, random }: AgentContext): Promise<void> {
    const documents = numbers(node);
    const options = { timeoutMs: 2000 };
    let known = null as StoredDocument<number> | null;
    const put = async (value: number, ifRevision?: number): Promise<boolean> => {
      const revision = await documents.put(key, value, { ...options, ifRevision });
      known = this.#saw({ name: key, value, revision });
      return true;
    };
    const get = async (): Promise<number | null> => {
      const found = await documents.get(key, options);
      known = found && this.#saw(found);
      return known?.value ?? null;
    };
    for (let left = CALLS_PER_CLIENT; left > 0; left -= 1) {
      await sleep(random() * 200);
      const [choice, value, expect] = [random(), this.operations.length, known?.value ?? null];
      if (choice < 0.5) await this.#call({ op: 'get', key }, get);
      else if (choice < 0.7) await this.#call({ op: 'put', key, value }, () => put(value));
      else if (choice < 0.75)
        await this.#call({ op: 'delete', key }, () => documents.delete(key, options));
      else
        await this.#call({ op: 'cas', key, expect, value }, () => put(value, known?.revision ?? 0));
    }
  }

  /** A call that never returns, because its host crashed, keeps an unknown outcome. */
  async #call(input: KvInput, call: () => Promise<unknown>): Promise<void> {
    const begun = { client: 0, input, callUs: this.#tick(), returnUs: null, output: undefined };
    const at = this.operations.push(begun) - 1;
    let output: unknown = false;
    try {
      output = await call();
    } catch (error) {
      if (error instanceof DwcpError && UNKNOWN.includes(error.code)) return;
      if (!(error instanceof DwcpError && error.code === 'ERR_DWCP_CONFLICT')) throw error;
      assert.equal(input.op, 'cas');
    }
    this.operations[at] = { ...begun, returnUs: this.#tick(), output };
  }

  #saw(document: StoredDocument<number>): StoredDocument<number> {
    const { revision, value } = document;
    for (const [other, its] of this.#valueByRevision) {
      assert.equal(other === revision, its === value, 'a write has exactly one revision');
    }
    this.#valueByRevision.set(revision, value);
    return document;
  }

  #tick(): number {
    this.#now += 1;
    return this.#now;
  }
}
