/** References to a shared disk, between this checkout and a release that needs `--disks auto` for them. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MigrationReceipt } from '../../src/api.ts';
import { CACHED_DISK, qemu, WITH_CACHED_DISK } from '../integration/qemu/counter.ts';
import { Group, HOSTS, type Host } from './group.ts';
import { releaseProgram } from './release.ts';

const MIB = 2 ** 20;

test('in migrations to and from release 5b17db69, pages that match a shared disk are skipped only with --disks auto', async (t) => {
  const program = releaseProgram('5b17db69');
  if (typeof program !== 'string') return t.skip(program.whyNot);
  const group = await Group.fresh({
    qemu,
    cache: undefined,
    link: { mode: 'internet', chunkBytes: 2 ** 16 },
  });
  t.after(() => group.close());
  await Promise.all(
    HOSTS.map((host) => group.start(host, host === 'host-b' ? undefined : program)),
  );
  await group.gathered();
  await group.startGuest('host-a', 'qemu', 'vm', {
    args: WITH_CACHED_DISK,
    sharedDisks: [CACHED_DISK],
  });

  const wireBytes = async (from: Host, to: Host, ...more: readonly string[]): Promise<number> => {
    const args = ['migrate', 'vm', '--to', to, '--max-downtime', '5000', ...more];
    const { status, stderr, documents } = await group.ask(from, ...args);
    assert.equal(status, 0, stderr);
    const { receipt } = documents.at(-1) as { readonly receipt: MigrationReceipt };
    assert.equal(receipt.verified, true);
    t.diagnostic(`${from} -> ${to} ${more.join(' ')}: ${receipt.wireBytes} bytes`);
    return receipt.wireBytes;
  };
  for (const [from, to] of [
    ['host-a', 'host-b'],
    ['host-b', 'host-a'],
  ] as const) {
    assert.ok((await wireBytes(from, to, '--max-bandwidth', '16MiB/s')) > 16 * MIB);
  }
  const auto = ['--disks', 'auto', '--max-bandwidth', '1MiB/s'];
  assert.ok((await wireBytes('host-a', 'host-b', ...auto)) < 16 * MIB);
  assert.ok((await wireBytes('host-b', 'host-a', ...auto)) < 16 * MIB);
});
