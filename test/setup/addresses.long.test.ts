/** Real agents on several loopback addresses, which the command moves from one to another. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { rmSync, writeFileSync } from 'node:fs';
import { connect, createServer, type Server } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream';
import { test } from 'node:test';
import { reserveFreePortRange } from '../../src/lab/free-ports.ts';
import { until } from '../util/until.ts';
import { Hosts } from './hosts.ts';

const WAIT = { withinMs: 90_000, everyMs: 500 };

/** A router's forwarded port. It leads to wherever `target` says that the host is. */
async function forward(
  port: number,
  target: () => { host: string; port: number },
): Promise<Server> {
  const router = createServer((outside) => pipeline(outside, connect(target()), outside, () => {}));
  await once(router.listen(port, '127.0.0.9'), 'listening');
  return router;
}

test('a cluster with a host behind NAT is renumbered, and then gets a migration network', async (context) => {
  const hosts = new Hosts();
  const [inside, outside] = [await reserveFreePortRange(4), await reserveFreePortRange(2)];
  let ip = '127.0.0.2';
  const routers = await Promise.all(
    [0, 1].map((offset) => forward(outside + offset, () => ({ host: ip, port: inside + offset }))),
  );
  context.after(async () => {
    await hosts.run('a', 'vm', 'stop', 'vm1', '--force');
    for (const host of [...hosts.pids.keys()]) await hosts.kill(host);
    for (const router of routers) router.close();
    rmSync(hosts.root, { recursive: true, force: true, maxRetries: 5 });
  });
  const place = async (host: string): Promise<readonly string[]> =>
    (await hosts.place(host)).map((word) => word.replace('127.0.0.1', ip));
  const init = ['init', 'b', 'c', '--name', 'a', '--election-ms', '1000', '--json'];
  const { tokens } = JSON.parse(await hosts.must('a', ...init, ...(await place('a'))));
  const [b = '', c = ''] = (tokens as { token: string }[]).map(({ token }) => token);
  await hosts.must('b', 'join', b, ...(await place('b')));
  const behindNat = ['--listen', `${ip}:${inside}`, '--advertise', `127.0.0.9:${outside}`];
  await hosts.must('c', 'join', c, ...(await place('c')), ...behindNat);
  assert.match(await hosts.must('a', 'host', 'list'), new RegExp(`127.0.0.9:${outside}`));
  assert.match((await hosts.run('c', 'join', c, '--advertise', '127.0.0.8')).err, /exists already/);
  await hosts.must('a', 'vm', 'define', 'vm1', '--memory-guest', '16MiB', '--dirty-rate', '4KiB/s');
  await hosts.must('a', 'vm', 'start', 'vm1', '--on', 'a');
  await hosts.must('a', 'migrate', 'vm1', '--to', 'c');

  // Without c, whose public address stays, the other two cannot find each other.
  for (const host of ['a', 'b', 'c']) {
    await hosts.kill(host);
    const config = hosts.read(host, 'agent.yaml').replace(ip, '127.0.0.3');
    writeFileSync(join(hosts.root, host, 'agent.yaml'), config);
  }
  ip = '127.0.0.3';
  const starts = [hosts.run('a', 'init'), hosts.run('b', 'join', b)];
  const says = (host: string, expected: RegExp, ...args: readonly string[]): Promise<unknown> =>
    until(async () => expected.test((await hosts.run(host, ...args)).out), `${expected}`, WAIT);
  await says('b', /dwcp host set-address.*127.0.0.2:\d+: the connection was refused/s, 'status');
  assert.match((await hosts.run('b', 'host', 'set-address', `x=${ip}`)).err, /not a peer/);
  const told = await hosts.must('b', 'host', 'set-address', `a=${ip}`, `b=${ip}`);
  assert.match(told, /^a is connected, at 127.0.0.3:/);
  await Promise.all(starts);
  await hosts.must('c', 'join', c);
  await hosts.must('c', 'migrate', 'vm1', '--to', 'b');

  await hosts.must('a', 'config', 'set', 'migrations.network', '127.0.0.1/32');
  await says(
    'b',
    /migration network 127.0.0.1\/32, to 127.0.0.1:/,
    'migrate',
    'vm1',
    '--to',
    'a',
    '--check',
  );
  await hosts.must('b', 'migrate', 'vm1', '--to', 'a');
  await hosts.must('a', 'config', 'set', 'migrations.network', '127.7.0.0/16');
  await says('a', /a has no address in the migration network 127.7.0.0\/16/, 'status', '--check');
  assert.match((await hosts.run('a', 'migrate', 'vm1', '--to', 'b')).err, /has no address/);
});
