import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { test } from 'node:test';
import { type AskAgent, gated } from '../../src/actors/relay/gate.ts';
import type { LocalConnection } from '../../src/ports/local-sockets.ts';
import { createLocalSockets } from '../../src/transports/local-sockets.ts';
import { promised } from '../../src/util/promised.ts';

const LISTEN = `const server = net.createServer().listen(0, '127.0.0.1', () => console.log('%s', server.address().port))`;

const agent =
  (vm: string, owner: string, problem: string | null = null): AskAgent =>
  () =>
    Promise.resolve({ node: 'here', group: { problem }, owners: [{ vm, owner }] });

test('the gate is shut for a VM of another host, and whenever the log cannot be asked', async (t) => {
  const qemu = spawn(process.execPath, ['-e', LISTEN, '--', '-name', 'guest=vm1,debug-threads=on']);
  t.after(() => qemu.kill());
  const place = { host: '127.0.0.1', port: Number(`${await once(qemu.stdout, 'data')}`) };
  const sockets = createLocalSockets({ cache: null, uid: null, onStranger: () => {} });
  const dial = async (ask: AskAgent): Promise<void> =>
    (await promised<LocalConnection>((done) => gated(sockets, ask).dial(place, done))).close();

  await dial(agent('vm2', 'there'));
  await dial(agent('vm1', 'here'));
  await assert.rejects(dial(agent('vm1', 'there')), /log gives vm1 to there/);
  await assert.rejects(dial(agent('vm1', 'here', 'no majority')), /no majority/);
  await assert.rejects(
    dial(() => Promise.reject(new Error('no agent'))),
    /gate is shut: no agent/,
  );
});
