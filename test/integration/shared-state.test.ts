/** Publishes bulk state between real nodes, over native links and with real files. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { until } from '../util/until.ts';
import { Fleet } from './fleet.ts';

const MIB = 2 ** 20;
const NAMES = ['a', 'b', 'c'];
const to = ['b', 'c'];
const fleet = new Fleet(NAMES, NAMES);
const image = randomBytes(3 * MIB + 123);
const stateDirectoryOf = (host: string, name: string) =>
  join(fleet.directory, host, 'data/state', `a@${name}`);
const read = (host: string, name: string) => fleet.node(host).state.read({ origin: 'a', name });

/** Resolves with the bytes that each host had to fetch. */
async function publish(name: string, bytes: Buffer): Promise<readonly number[]> {
  const { hosts } = await fleet.node('a').state.publish(name, bytes, { to });
  for (const host of NAMES)
    assert.ok(bytes.equals((await read(host, name)) ?? assert.fail()), host);
  return hosts.map(({ fetchedBytes }) => fetchedBytes);
}

before(async () => {
  const nodes = await Promise.all(NAMES.map((name) => fleet.start(name)));
  await until(
    () => nodes.every((node) => node.peers().every(({ connected }) => connected)),
    'links',
  );
});

after(() => fleet.end());

test('published state reaches every host, and an update sends only the changed chunk', async () => {
  const told: string[] = [];
  fleet.node('c').events$.subscribe((event) => event.type === 'state' && told.push(event.name));
  assert.deepEqual(await publish('image', image), [image.length, image.length]);
  image.write('changed', MIB);
  assert.deepEqual(await publish('image', image), [MIB, MIB]);
  assert.deepEqual(told, ['image', 'image']);
  assert.equal(
    readdirSync(stateDirectoryOf('c', 'image')).length,
    5,
    'four chunks and the manifest',
  );
});

test('published state survives a restart, and a damaged chunk is reported and fetched again', async () => {
  await fleet.stop('b');
  const [chunk = ''] = readdirSync(stateDirectoryOf('b', 'image')).sort();
  writeFileSync(join(stateDirectoryOf('b', 'image'), chunk), 'rotten bytes', { flag: 'r+' });
  await fleet.start('b');
  await assert.rejects(read('b', 'image'), { code: 'ERR_DWCP_CORRUPT' });
  const [ofB = 0, ofC] = await publish('image', image);
  assert.ok(ofB > 0 && ofB <= MIB);
  assert.equal(ofC, 0);
});

test('published text is sent compressed, and published state can be empty or removed', async () => {
  const text = Buffer.from(
    Array.from({ length: 50_000 }, (_, at) => `vm-${at} runs on host-${at % 7}\n`).join(''),
  );
  assert.ok(Math.max(...(await publish('text', text))) < text.length / 2);
  assert.deepEqual(await publish('text', Buffer.alloc(0)), [0, 0]);
  await fleet.node('c').state.remove({ origin: 'a', name: 'text' });
  assert.equal(await read('c', 'text'), null);
  assert.deepEqual(
    (await fleet.node('c').state.list()).map(({ name }) => name),
    ['image'],
  );
});

test('chunks with zeros at either end, and equal chunks, arrive whole', async () => {
  const holes = Buffer.alloc(6 * MIB + 5_000);
  holes.set(randomBytes(900_000), 0);
  holes.set(randomBytes(900_000), 2 * MIB - 900_000);
  assert.ok(Math.min(...(await publish('holes', holes))) > 2 * MIB);
});

test('publishing fails with the name of a host that cannot store the state, and the next host still receives it', async () => {
  writeFileSync(stateDirectoryOf('b', 'blocked'), '');
  await assert.rejects(publish('blocked', image), {
    code: 'ERR_DWCP_STORAGE',
    message: /did not reach b \(EEXIST/,
  });
  assert.equal((await read('c', 'blocked'))?.length, image.length);
});

test('publishing refuses an invalid name, an unknown host and oversized state', async () => {
  const { state } = fleet.node('a');
  await assert.rejects(state.publish('../x', image, { to }), { code: 'ERR_DWCP_USAGE' });
  await assert.rejects(state.read({ origin: '../a', name: 'x' }), { code: 'ERR_DWCP_USAGE' });
  await assert.rejects(state.publish('x', image, { to: ['z'] }), { code: 'ERR_DWCP_PEER_UNKNOWN' });
  await assert.rejects(state.publish('x', new Uint8Array(129 * MIB), { to }), {
    code: 'ERR_DWCP_LIMIT',
  });
});

test('publishing with an already aborted signal stores nothing', async () => {
  const options = { to, signal: AbortSignal.abort() };
  await assert.rejects(fleet.node('a').state.publish('never', image, options), {
    code: 'ERR_DWCP_CANCELLED',
  });
  assert.equal(await read('a', 'never'), null);
});

test('a publication that timed out or was aborted is not sent further, and its name can be reused at once', async () => {
  const { state } = fleet.node('a');
  const note = Buffer.from('note');
  await fleet.stop('c');
  await assert.rejects(state.publish('note', note, { to: ['c'], timeoutMs: 1 }), {
    code: 'ERR_DWCP_TIMEOUT',
  });
  const caller = new AbortController();
  const aborted = state.publish('note', note, { to, signal: caller.signal });
  await until(async () => (await read('b', 'note')) !== null, 'the first host to have the state');
  caller.abort();
  await assert.rejects(aborted, { code: 'ERR_DWCP_CANCELLED' });
  await fleet.start('c');
  await publish('later', image);
  assert.equal(await read('c', 'note'), null);
  await publish('note', note);
});
