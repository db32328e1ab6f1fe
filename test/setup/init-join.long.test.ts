/** Real agents, set up by `dwcp init` and `dwcp join`. libfaketime moves the clock of them all, and of OpenSSL. */
import assert from 'node:assert/strict';
import { cpSync, existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { parse, stringify } from 'yaml';
import type { GroupMember } from '../../src/api.ts';
import { saveFile } from '../../src/identity/files.ts';
import { decodeToken, encodeToken } from '../../src/identity/online/token.ts';
import { until } from '../util/until.ts';
import { FAKETIME, Hosts } from './hosts.ts';

const WAIT = { withinMs: 90_000, everyMs: 200 };

test('three commands set up a cluster, which renews its certificates and outlives its CA', {
  skip: !existsSync(FAKETIME) && 'libfaketime is not installed',
}, async (context) => {
  const hosts = new Hosts();
  context.after(async () => {
    await hosts.run('b', 'vm', 'stop', 'vm1', '--force');
    for (const host of [...hosts.pids.keys()]) await hosts.kill(host);
    rmSync(hosts.root, { recursive: true, force: true, maxRetries: 5 });
  });
  const init = ['init', 'b', 'c', 'd', '--name', 'a', '--election-ms', '1000', '--json'];
  const { tokens } = JSON.parse(await hosts.must('a', ...init, ...(await hosts.place('a'))));
  const [b = '', c = '', d = ''] = (tokens as { token: string }[]).map(({ token }) => token);
  const joinAs = async (host: string, token: string): Promise<string> =>
    hosts.must(host, 'join', token, '--json', ...(await hosts.place(host)));
  const refusal = async (token: string): Promise<string> =>
    (await hosts.run('x', 'join', token, ...(await hosts.place('x')))).err;

  // This join dies after it has redeemed its token, because others cannot reach its address.
  assert.match(
    (await hosts.run('b', 'join', b, ...(await hosts.place('b')), '--listen', '0.0.0.0')).err,
    /--listen cannot be/,
  );
  await Promise.all([joinAs('b', b), joinAs('c', c)]);
  const members = JSON.parse(await joinAs('c', c)) as readonly GroupMember[];
  assert.deepEqual(
    members.map(({ host, vote }) => `${host} ${vote}`),
    ['a yes', 'b yes', 'c yes'],
  );
  assert.match(await refusal(b), /already used with another key/);
  assert.match(
    await refusal(encodeToken({ ...decodeToken(d), pin: '0'.repeat(64) })),
    /another cluster/,
  );
  assert.match((await hosts.run('a', 'token', 'b')).err, /already has a host "b"/);
  await hosts.must('b', 'vm', 'define', 'vm1', '--memory-guest', '16MiB', '--dirty-rate', '4KiB/s');
  await hosts.must('b', 'vm', 'start', 'vm1', '--on', 'b');
  cpSync(join(hosts.root, 'a/ca'), join(hosts.root, 'backup'), { recursive: true });

  const renewed = (...names: readonly string[]): Promise<unknown> =>
    until(() => names.every((host) => hosts.daysLeft(host) > 820), 'renewed certificates', {
      ...WAIT,
      seen: () => names.map((host) => hosts.log(host).slice(-1500)),
    });
  for (const day of [100, 400, 730, 900]) {
    hosts.goToDay(day);
    await renewed('a', 'b', 'c');
  }
  assert.match(await refusal(d), /expired on/);
  assert.match(await hosts.must('b', 'migrate', 'vm1', '--to', 'c'), /b -> c/);
  await hosts.must('c', 'migrate', 'vm1', '--to', 'b');
  assert.doesNotMatch(await hosts.must('b', 'status'), /CRL|certificate/);

  // Without the CA's host the CRL expires. A restarted agent needs new connections all the same.
  await hosts.kill('a');
  hosts.goToDay(1100);
  await hosts.kill('c');
  await joinAs('c', c);
  assert.match(await hosts.must('b', 'status'), /CRL .* expired on .* is not renewing/);
  assert.match(await hosts.must('b', 'migrate', 'vm1', '--to', 'c'), /b -> c/);

  // An old backup of the CA takes over on another host, and its revocations spread.
  const before = hosts.read('c', 'crl.pem');
  cpSync(join(hosts.root, 'backup'), join(hosts.root, 'b/ca'), { recursive: true });
  await renewed('b', 'c');
  // The CA may renew c's certificate before it has signed a new CRL.
  await until(() => hosts.read('c', 'crl.pem') !== before, 'a new CRL at c', WAIT);
  await hosts.must('c', 'vm', 'stop', 'vm1', '--force');
  await hosts.must('b', 'keys', 'revoke', 'c', '--dir', join(hosts.root, 'b/ca'));
  let status = '';
  const isRefused = async (): Promise<boolean> => {
    status = await hosts.must('b', 'status');
    return /certificate of c was revoked/.test(status);
  };
  await until(isRefused, 'c is refused', {
    ...WAIT,
    seen: () => status + hosts.log('b').slice(-2000),
  });
});

test('one command lets a reinstalled host rejoin, and a witness stays a witness after maintenance', {
  skip: !existsSync(FAKETIME) && 'libfaketime is not installed',
}, async (context) => {
  const hosts = new Hosts();
  context.after(async () => {
    for (const host of [...hosts.pids.keys()]) await hosts.kill(host);
    rmSync(hosts.root, { recursive: true, force: true, maxRetries: 5 });
  });
  const joinAll = async (printed: string): Promise<void> => {
    for (const { host, token } of JSON.parse(printed).tokens) {
      await hosts.must(host, 'join', token, ...(await hosts.place(host)));
    }
  };
  const init = ['init', 'b', 'c', '--name', 'a', '--election-ms', '1000', '--json'];
  await joinAll(await hosts.must('a', ...init, ...(await hosts.place('a'))));
  const replace = ['token', 'c', '--replace', '--host-is-fenced', '--json'];
  const refused = await hosts.run('a', ...replace);
  assert.match(refused.out + refused.err, /still running/);
  await hosts.kill('c');
  rmSync(join(hosts.root, 'c'), { recursive: true });
  await until(
    async () => /^c .* down /m.test(await hosts.must('a', 'group', 'list')),
    'c is down',
    WAIT,
  );
  await joinAll(await hosts.must('a', ...replace));
  assert.match(await hosts.must('c', 'group', 'list'), /^c +yes/m);

  await hosts.must('a', 'group', 'add', 'c', '--witness');
  await hosts.must('a', 'host', 'drain', 'c');
  await hosts.must('a', 'host', 'restore', 'c');
  assert.match(await hosts.must('a', 'group', 'list'), /^c +yes, witness/m);
  assert.match(await hosts.must('a', 'host', 'restore', 'c', '--end-witness'), /takes VMs again/);
});

test('init confines the paths of plain QEMU, and a host from before that keeps those of its VMs', {
  skip: !existsSync(FAKETIME) && 'libfaketime is not installed',
}, async (context) => {
  const hosts = new Hosts();
  context.after(async () => {
    await hosts.kill('a');
    rmSync(hosts.root, { recursive: true, force: true, maxRetries: 5 });
  });
  const init = ['init', '--name', 'a', '--election-ms', '1000', ...(await hosts.place('a'))];
  const kernel = join(hosts.root, 'absent');
  const define = (vm: string) => hosts.must('a', 'vm', 'define', vm, '--', '-kernel', kernel);
  const refusalOf = async (vm: string) =>
    (await hosts.run('a', 'vm', 'start', vm, '--on', 'a')).err;
  await hosts.must('a', ...init);
  await define('old');
  assert.match(await refusalOf('old'), /qemu\.allow\.paths/);

  await hosts.kill('a');
  const config = { ...parse(hosts.read('a', 'agent.yaml')), qemu: undefined };
  saveFile(join(hosts.root, 'a/agent.yaml'), stringify(config));
  await hosts.must('a', ...init);
  await until(() => hosts.log('a').includes('may now name only'), 'a is confined', WAIT);
  await define('new');
  assert.match(await refusalOf('new'), /qemu\.allow\.paths/);
  assert.match(await refusalOf('old'), /the file \S+absent/);
});
