import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { type TestContext, test } from 'node:test';
import { type FetchAgentOwnership, withOwnershipCheck } from '../../src/actors/relay/gate.ts';
import type { LocalConnection, SocketAddress } from '../../src/ports/local-sockets.ts';
import { createLocalSockets } from '../../src/transports/local-sockets.ts';
import { toPromise } from '../../src/util/promised.ts';
import { until } from '../util/until.ts';
import { all, startPair } from './pair.ts';

const LISTEN = `const server = net.createServer((socket) => socket.on('error', () => {}).pipe(socket)).listen(0, '127.0.0.1', () => console.log('%s', server.address().port))`;

const [LOADED, OPENING_PONG, POSTCOPY_PONG] = [
  '0001000400000000',
  '0002000400000001',
  '0002000400000002',
];

/** Starts a fake QEMU: a process with QEMU's arguments that echoes what it receives. */
async function startQemu(t: TestContext, ...flags: readonly string[]): Promise<SocketAddress> {
  const qemu = spawn(process.execPath, [
    '-e',
    LISTEN,
    '--',
    '-name',
    'guest=vm1,debug-threads=on',
    ...flags,
  ]);
  t.after(() => qemu.kill());
  return { host: '127.0.0.1', port: Number(`${await once(qemu.stdout, 'data')}`) };
}

const agent =
  (vm: string, owner: string, problem: string | null = null): FetchAgentOwnership =>
  () =>
    Promise.resolve({ node: 'here', group: { problem }, owners: [{ vm, owner }] });

test("the relay's ownership gate refuses a VM of another host, and any VM while the log is unavailable", async (t) => {
  const place = await startQemu(t);
  const sockets = createLocalSockets({ cache: null, uid: null, onUnauthorizedPeer: () => {} });
  const dial = async (ask: FetchAgentOwnership): Promise<void> =>
    (
      await toPromise<LocalConnection>((done) => withOwnershipCheck(sockets, ask).dial(place, done))
    ).close();

  await dial(agent('vm2', 'there'));
  await dial(agent('vm1', 'here'));
  await assert.rejects(dial(agent('vm1', 'there')), /log assigns vm1 to there/);
  await assert.rejects(dial(agent('vm1', 'here', 'no majority')), /no majority/);
  await assert.rejects(
    dial(() => Promise.reject(new Error('no agent'))),
    /refused the migration: no agent/,
  );
});

for (const [encode, flags] of [
  ['always', ['-S']],
  ['never', ['-S']],
  ['never', []],
] as const) {
  test(`an owner change blocks the switchover only in pre-copy to a QEMU started with -S (encode: ${encode}, flags: ${flags})`, async (t) => {
    let owners: string[] = [];
    const gate: FetchAgentOwnership = () => agent('vm1', owners.shift() ?? '')();
    const pair = await startPair(
      t,
      () => {},
      { encode },
      { gate, qemu: await startQemu(t, ...flags) },
    );
    const commits = async (pong: string, ownerAtCommit: string): Promise<boolean> => {
      owners = ['here', ownerAtCommit];
      const received = await all(pair.dial().end(pong + LOADED, 'hex'));
      const isLoaded = received.toString('hex').endsWith(LOADED);
      assert.equal((await pair.ended()).reason === null, isLoaded);
      // The reset of the transfer can overtake the reason on its way to the first relay.
      const isRefusal = (reason: unknown) => /assigns vm1 to there/.test(`${reason}`);
      if (!isLoaded) await until(() => pair.reasonsThere.some(isRefusal), 'the gate says why');
      return isLoaded;
    };
    assert.equal(await commits(OPENING_PONG, 'here'), true);
    assert.equal(await commits(OPENING_PONG, 'there'), flags.length === 0);
    assert.equal(await commits(POSTCOPY_PONG, 'there'), true);
  });
}
