/** Private RAM between this checkout and 5b17db69, which has no pipeline for QEMU's stream. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MigrationReceipt } from '../../src/api.ts';
import { LOUD, qemu } from '../integration/qemu/counter.ts';
import { Group, HOSTS } from './group.ts';
import { releaseProgram } from './release.ts';

const PRIVATE = LOUD.map((arg) =>
  arg.startsWith('memory-backend-memfd')
    ? 'memory-backend-ram,id=mem0,size=1G'
    : arg.replace(/^64M$/, '1G'),
);
const WITH_DIMM = [
  ...LOUD.map((arg) => arg.replace(/^64M$/, '64M,slots=1,maxmem=1G')),
  ...['-object', 'memory-backend-ram,id=more,size=16M', '-device', 'pc-dimm,memdev=more'],
];

test('a VM with private RAM migrates from 5b17db69 and back, and is verified', async (t) => {
  const program = releaseProgram('5b17db69');
  if (typeof program !== 'string') return t.skip(program.whyNot);
  const group = await Group.fresh({ qemu, cache: undefined, link: { mode: 'internet' } });
  t.after(() => group.close());
  await Promise.all(
    HOSTS.map((host) => group.start(host, host === 'host-b' ? undefined : program)),
  );
  await group.gathered();
  await group.startGuest('host-a', 'qemu', 'vm', { args: PRIVATE });
  for (const [from, to] of [
    ['host-a', 'host-b'],
    ['host-b', 'host-a'],
  ] as const) {
    const { status, stderr, documents } = await group.ask(from, 'migrate', 'vm', '--to', to);
    assert.equal(status, 0, stderr);
    const { receipt } = documents.at(-1) as { readonly receipt: MigrationReceipt };
    assert.deepEqual([receipt.memory, receipt.verified], ['stream', true]);
    assert.ok(receipt.rawBytes > 16 * 2 ** 20);
  }

  await t.test('an emulated VM with a DIMM goes to 5b17db69 only with --verify off', async () => {
    await group.startGuest('host-b', 'qemu', 'dimm', { args: WITH_DIMM });
    const migrate = (...flags: string[]) =>
      group.ask('host-b', 'migrate', 'dimm', '--to', 'host-a', ...flags);
    const refused = await migrate();
    const said = refused.stderr + JSON.stringify(refused.documents);
    assert.match(said, /misses writes.*0\.3\.0/);
    assert.doesNotMatch(said, /precopy/);
    const { status, stderr } = await migrate('--verify', 'off');
    assert.equal(status, 0, stderr);
  });
});
