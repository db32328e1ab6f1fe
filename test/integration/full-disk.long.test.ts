/**
 * Real agents on a real, full file system. The migration fails with a specific error, and the guest
 * keeps running.
 */
import assert from 'node:assert/strict';
import { execFile, execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { clientOf, startCluster } from '../util/cluster.ts';
import { until } from '../util/until.ts';

const DWCP = fileURLToPath(new URL('../../../bin/dwcp.js', import.meta.url));
const needsRoot = process.getuid?.() === 0 ? false : 'mounting a small disk needs root';
let cluster: DemoCluster;

before(async () => {
  cluster = await startCluster({
    settings: { qemu: { binary: '/nowhere/qemu-system-x86_64' } },
  });
  await clientOf(cluster, 'a').startGuest('memory', 'vm', { memoryBytes: 16 * 2 ** 20 });
  for (const each of cluster.clients.values()) {
    await until(async () => (await each.status()).owners.length > 0, 'the owner is known');
  }
});

after(() => cluster.stop());

/**
 * Puts the data directory of `node` on a full disk while `use` runs. The log stays on the original
 * disk, or creating its next file would halt the agent.
 */
async function withFullDisk(node: string, use: () => Promise<void>): Promise<void> {
  const path = join(cluster.directory, node, 'data');
  const disk = join(cluster.directory, node, 'full');
  execFileSync('mount', [
    '--mkdir',
    '--make-private',
    '-t',
    'tmpfs',
    '-o',
    'size=64k',
    'tmpfs',
    disk,
  ]);
  execFileSync('mount', ['--mkdir', '--bind', join(path, 'raft'), join(disk, 'raft')]);
  execFileSync('mount', ['--rbind', disk, path]);
  try {
    assert.throws(() => writeFileSync(join(path, 'everything'), Buffer.alloc(2 ** 20)), /ENOSPC/);
    await use();
  } finally {
    execFileSync('umount', ['--lazy', path, disk]);
  }
}

async function operations(): Promise<number> {
  // The error may arrive before the abort is in the log, and until then the guest stays frozen.
  const guest = await until(async () => {
    const vm = (await clientOf(cluster, 'a').guests()).find(({ name }) => name === 'vm');
    // A new guest is listed before its first report.
    return vm?.state === 'running' && vm.workload !== null && vm;
  }, 'the VM runs and reports');
  assert.equal(guest.workload?.invariantHeld, true);
  return guest.workload.operations;
}

function migrate(): Promise<{ readonly status: number | null; readonly stderr: string }> {
  const config = join(cluster.directory, 'a.yaml');
  const args = [DWCP, 'migrate', 'vm', '--to', 'b', '--config', config];
  return new Promise((resolve) => {
    const env = { ...process.env, DWCP_NO_SETUP: '1' };
    const child = execFile(process.execPath, args, { env }, (_, __, stderr) =>
      resolve({ status: child.exitCode, stderr }),
    );
  });
}

async function assertRefused(node: string): Promise<void> {
  const first = await operations();
  const { status, stderr } = await migrate();
  assert.equal(status, 1, stderr);
  assert.match(stderr, /error ERR_DWCP_STORAGE: .*ENOSPC/);
  assert.match(stderr, new RegExp(join(cluster.directory, node, 'data')));
  assert.match(stderr, /Free some space/);
  await until(async () => (await operations()) !== first, 'the guest works on');
}

test(
  'a migration to a destination with a full disk fails, and the VM stays at the source',
  { skip: needsRoot },
  () => withFullDisk('b', () => assertRefused('b')),
);

test(
  "a migration fails if the source's disk is too full to record the freeze, and the VM stays there",
  { skip: needsRoot },
  () => withFullDisk('a', () => assertRefused('a')),
);

test(
  'starting a VM on a host with a full disk fails, and leaves no VM running',
  { skip: needsRoot },
  () =>
    withFullDisk('c', async () => {
      const starting = clientOf(cluster, 'c').startGuest('memory', 'more', {
        memoryBytes: 2 ** 20,
      });
      await assert.rejects(starting, (error: unknown) => {
        assert.ok(error instanceof DwcpError);
        assert.equal(error.code, 'ERR_DWCP_STORAGE');
        assert.match(error.message, /ENOSPC/);
        return true;
      });
      assert.deepEqual(await clientOf(cluster, 'c').guests(), []);
    }),
);

test('starting a QEMU VM on a host without QEMU fails with a hint on how to install it', async () => {
  const starting = clientOf(cluster, 'a').startGuest('qemu', 'other', { args: ['-m', '64'] });
  await assert.rejects(starting, (error: unknown) => {
    assert.ok(error instanceof DwcpError);
    assert.equal(error.code, 'ERR_DWCP_QEMU_MISSING');
    assert.match(error.message, /\/nowhere\/qemu-system-x86_64/);
    assert.match(error.hint ?? '', /qemu-system-x86.*qemu\.binary/);
    return true;
  });
});

test('once the disks have free space again, the migration succeeds', async () => {
  const { status, stderr } = await migrate();
  assert.equal(status, 0, stderr);
  const [guest] = await clientOf(cluster, 'b').guests();
  assert.equal(guest?.state, 'running');
});
