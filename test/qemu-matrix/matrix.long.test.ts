/**
 * Three QEMU releases x private and shared memory x the three link modes, all with default options.
 * Downtime is checked in real time, so run this by hand on a quiet machine: `npm run
 * test:qemu-matrix`.
 */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { TickWatch } from '../../src/lab/tick-watch.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import { makeQcow2 } from '../disks/images.ts';
import { migrateOverChannels } from '../hypervisors/stream/channels.ts';
import { withMonitor } from '../lifecycles/vm.ts';
import { startCluster } from '../util/cluster.ts';
import { until } from '../util/until.ts';

const MAX_DOWNTIME_MS = 300;
/**
 * The random data takes three seconds at this rate, so a guest that is paused too early is easy to
 * detect.
 */
const BYTES_PER_SEC = 2 ** 24;
const NOISE_BYTES = 3 * BYTES_PER_SEC;

const DEBIAN_12 = ['--suite', 'bookworm'];
const RELEASES = [DEBIAN_12, [], ['--suite', 'sid']];
const MEMORIES = [
  { memory: 'private', backend: 'memory-backend-ram', dataPath: 'stream' },
  { memory: 'shared', backend: 'memory-backend-memfd,share=on', dataPath: 'direct' },
];

const directory = mkdtempSync(join(tmpdir(), 'dwcp-matrix-'));
after(() => rmSync(directory, { recursive: true, force: true }));
const [firmware, noise] = [join(directory, 'counter.bin'), join(directory, 'noise.bin')];
execFileSync('node', ['scripts/guests/counter.mjs', firmware]);
writeFileSync(noise, randomBytes(NOISE_BYTES));
// A bitmap of this disk is the largest that dwcp sends with QEMU 7.2.
const disk = await makeQcow2(join(directory, 'disk.qcow2'), 64 * 2 ** 30);
const DISK_AND_MONITOR = [
  ...['-drive', `if=virtio,id=disk,format=qcow2,readonly=on,file=${disk}`],
  ...['-qmp', 'unix:@RUN@/monitor,server=on,wait=off'],
];

for (const args of RELEASES) {
  const { version, qemu } = fetchQemu(args);
  test(`QEMU ${version}, private memory: a dirty bitmap does not keep the VM from the pipeline`, async () => {
    const { receipt } = await migrate(qemu, 'memory-backend-ram', 'datacenter', {
      hasBitmap: true,
    });
    assert.deepEqual([receipt.verified, receipt.zeroPages > 0], [true, true]);
  });
  if (args !== DEBIAN_12) {
    test(`QEMU ${version}: the pages of multifd channels reach a QEMU that has none`, (t) =>
      migrateOverChannels(t, qemu, { hasBitmap: true }));
  }
  for (const { memory, backend, dataPath } of MEMORIES) {
    for (const mode of ['datacenter', 'hybrid', 'internet']) {
      test(`QEMU ${version}, ${memory} memory, ${mode}: the downtime is within the limit`, async (t) => {
        const { receipt, longestGapMs } = await migrate(qemu, backend, mode);
        const stop = `the guest was paused for ${longestGapMs.toFixed(0)} ms`;
        t.diagnostic(`${stop} of ${receipt.totalMs.toFixed(0)} ms, verified: ${receipt.verified}`);
        assert.equal(receipt.memory, dataPath, receipt.memoryReason ?? '');
        assert.equal(receipt.verified, true);
        assert.ok(longestGapMs <= MAX_DOWNTIME_MS, stop);
      });
    }
  }
}

test("QEMU 7.2's stream is verified before the switchover if post-copy is allowed, however long that takes", async () => {
  const { qemu } = fetchQemu(DEBIAN_12);
  const reasons = new Set<string>();
  // Whether QEMU misses a write in this run is a matter of chance.
  await migrate(qemu, 'memory-backend-ram', 'datacenter', { allowPostcopy: true }, reasons).then(
    ({ receipt }) => assert.match(receipt.unverifiedReason ?? '', /^all pages arrived equal/),
    (error) => assert.equal(error.code, 'ERR_DWCP_VERIFY_FAILED', error),
  );
  assert.ok(reasons.has('verifying memory before the VM resumes'), [...reasons].join('\n'));
});

function fetchQemu(args: readonly string[]) {
  const found = execFileSync('node', ['scripts/qemu.mjs', ...args], { encoding: 'utf8' });
  const { version, ...qemu } = JSON.parse(found) as QemuBinary & { version: string };
  return { version, qemu };
}

async function migrate(
  qemu: QemuBinary,
  backend: string,
  mode: string,
  { allowPostcopy = false, hasBitmap = false } = {},
  reasons = new Set<string>(),
) {
  const args = [
    ...['-machine', 'q35,accel=tcg,memory-backend=mem0', '-m', '256M', '-nodefaults'],
    ...['-object', `${backend},id=mem0,size=256M`, '-display', 'none'],
    ...['-bios', firmware, '-serial', 'file:@RUN@/serial'],
    ...['-device', `loader,file=${noise},addr=0x1000000,force-raw=on`],
    ...(hasBitmap ? DISK_AND_MONITOR : []),
  ];
  const cluster = await startCluster({ nodes: ['a', 'b'], settings: { qemu, link: { mode } } });
  const watch = new TickWatch(cluster.dataDirs);
  try {
    const a = cluster.clients.get('a') ?? assert.fail();
    await a.startGuest('qemu', 'vm', { args });
    await watch.ready();
    if (hasBitmap)
      await withMonitor(cluster.dataDirs[0] ?? '', 'monitor', (qmp) =>
        qmp.ask('block-dirty-bitmap-add', { node: 'disk', name: 'backup' }),
      );
    watch.reset();
    const receipt = await a.migrate(
      'vm',
      { to: 'b', maxBandwidth: BYTES_PER_SEC, allowPostcopy },
      ({ reason }) => reasons.add(reason),
    );
    const { operations } = watch.report();
    await until(() => watch.report().operations > operations + 10, 'the guest counts on');
    assert.equal(watch.fault, null);
    return { receipt, ...watch.report() };
  } finally {
    watch.close();
    await cluster.stop();
  }
}
