import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { startReplica } from '../../src/actors/raft/start.ts';
import { realGroup } from './real-group.ts';
import { Recorder } from './replica-world.ts';

const NAMES = ['a', 'b', 'c'];
const TIMEOUT_MS = 20_000;

describe('Raft replicas over TLS links, with their logs in files', () => {
  const applications = new Map<string, Recorder>();
  const { placeOf, memberOf, start, stop } = realGroup(NAMES, (name, place) => {
    const application = new Recorder();
    applications.set(name, application);
    return startReplica({ ...place, application });
  });

  async function propose(name: string, text: string): Promise<string> {
    const command = new TextEncoder().encode(text);
    return new TextDecoder().decode(await memberOf(name).propose(command, TIMEOUT_MS));
  }

  it('answer many large commands proposed concurrently on all replicas', async () => {
    const large = NAMES.flatMap((name) =>
      Array.from({ length: 20 }, (_, at) => `${name}${at} ${'x'.repeat(60_000)}`),
    );
    const answers = await Promise.all(large.map((text) => propose(text.slice(0, 1), text)));
    const places = answers.map((text) => Number(text.split(' ')[0])).sort((a, b) => a - b);
    assert.deepEqual(
      places,
      large.map((_, at) => at + 1),
    );
  });

  it('keep committing while their leader is stopped, and that replica catches up when it returns', async () => {
    await propose('a', 'before');
    const leader = (await memberOf('a').status()).leader ?? 'a';
    await stop(leader);
    const other = NAMES.find((name) => name !== leader) ?? '';
    assert.match(await propose(other, 'meanwhile'), /meanwhile$/);
    await start(leader);
    assert.match(await propose(leader, 'back'), /back$/);
    const { index } = await memberOf(leader).read({ kind: 'linearizable' }, TIMEOUT_MS);
    assert.ok(index > 0);
    const [own, others] = [leader, other].map((name) => applications.get(name)?.commands ?? []);
    assert.deepEqual(own?.slice(-3), ['before', 'meanwhile', 'back']);
    assert.deepEqual(own?.slice(0, others?.length), others);
  });

  it('refuse a data directory that another replica uses or that belongs to another cluster', async () => {
    const listen = { host: '127.0.0.1', port: 0 };
    const options = { ...placeOf('a'), application: new Recorder(), peers: [], listen };
    await assert.rejects(startReplica({ ...options, group: 'g' }), { code: 'ERR_DWCP_STORAGE' });
    await stop('a');
    await assert.rejects(
      startReplica({ ...options, group: 'h' }),
      /belongs to another host or cluster/,
    );
    await start('a');
    assert.match(await propose('a', 'unharmed'), /unharmed$/);
  });
});
