/** A process of `bench documents`: a member of a dwcp cluster, or a client of etcd. */
import { randomBytes } from 'node:crypto';
import type { StartNodeOptions } from '../../src/api.ts';
import { assert } from '../../src/util/assert.ts';
import { childPlan, serve } from '../child.ts';

export type DocumentsHost = typeof functions;
export type Call = 'get' | 'put' | 'put until watched';

interface Store {
  get(key: string): Promise<string | null>;
  put(key: string, value: string): Promise<unknown>;
  isLeader(): boolean;
}

const KEYS = 64;
const WATCHED_KEY = 'watched';

const plan = childPlan<StartNodeOptions | { readonly etcd: string }>();
let onWatched = (_value: string): void => {};
const store = await ('etcd' in plan ? openEtcd(plan.etcd) : openDwcp(plan));

async function openDwcp(options: StartNodeOptions): Promise<Store> {
  const node = await (await import('../../src/index.ts')).startNode(options);
  const documents = node.documents('bench', { parse: String });
  await documents.list({ timeoutMs: 60_000 });
  documents.watch({ prefix: WATCHED_KEY }).subscribe(({ value }) => onWatched(`${value}`));
  return {
    get: async (key) => (await documents.get(key))?.value ?? null,
    put: (key, value) => documents.put(key, value),
    isLeader: () => node.group().leader === node.id,
  };
}

async function openEtcd(hosts: string): Promise<Store> {
  const client = new (await import('etcd3')).Etcd3({ hosts });
  const watcher = await client.watch().key(WATCHED_KEY).create();
  watcher.on('put', ({ value }) => onWatched(`${value}`));
  return {
    get: (key) => client.get(key).string(),
    put: (key, value) => client.put(key).value(value).exec(),
    isLeader: () => false,
  };
}

const functions = {
  isLeader: () => store.isLeader(),

  /** Makes `count` calls, `width` at a time, and resolves with the milliseconds of each. */
  async time(call: Call, count: number, width: number, valueBytes: number) {
    const value = randomBytes(valueBytes / 2).toString('hex');
    const keys = Array.from({ length: KEYS }, (_, index) => `key-${index}`);
    const check = async (key: string) =>
      assert((await store.get(key)) === value, `${key} is stored`);
    const putUntilWatched = async (): Promise<void> => {
      const watched = new Promise((resolve) => (onWatched = resolve));
      const [seen] = await Promise.all([watched, store.put(WATCHED_KEY, value)]);
      assert(seen === value, 'the watch has the value');
    };
    const put = (key: string) => store.put(key, value);
    const run = { get: check, put, 'put until watched': putUntilWatched }[call];

    if (call === 'get') await Promise.all(keys.map(put));
    const timesMs: number[] = [];
    let begun = 0;
    const caller = async (): Promise<void> => {
      while (begun < count) {
        const startedMs = performance.now();
        await run(keys[begun++ % KEYS] as string);
        timesMs.push(performance.now() - startedMs);
      }
    };
    await Promise.all(Array.from({ length: width }, caller));
    if (call === 'put') await Promise.all(keys.slice(0, count).map(check));
    return timesMs;
  },
};
serve(functions);
