import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import {
  existsSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { freeze, isAlive } from '../../src/hypervisors/process/control.ts';
import { checkDisks } from '../../src/hypervisors/qemu/checks/disks.ts';
import { describeMachine } from '../../src/hypervisors/qemu/preflight.ts';
import { readDrives } from '../../src/hypervisors/vmm/inventory.ts';
import { launchQemu, openQmp, type RunningQemu } from '../../src/hypervisors/vmm/launch.ts';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import { ReturnPathFilter } from '../../src/protocols/vmm/return-path.ts';
import { toPromise } from '../../src/util/promised.ts';
import { until } from '../util/until.ts';
import { kill } from './kill.ts';

const directory = mkdtempSync(join(tmpdir(), 'dwcp-qemu-'));
const started: RunningQemu[] = [];
after(async () => {
  await Promise.all(started.map((one) => kill(one.process)));
  rmSync(directory, { recursive: true, force: true });
});

const qemu = JSON.parse(
  execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8', timeout: 300_000 }),
) as QemuBinary;
const firmware = join(directory, 'counter.bin');
execFileSync('node', ['scripts/guests/counter.mjs', firmware]);

async function start(name: string, extra: readonly string[]): Promise<RunningQemu> {
  const args = [
    ...['-machine', 'q35,accel=tcg,memory-backend=mem0', '-m', '64M', '-nodefaults'],
    ...['-object', 'memory-backend-memfd,id=mem0,size=64M,share=on', '-display', 'none'],
    ...['-bios', firmware, '-serial', 'file:@RUN@/serial', ...extra],
  ];
  const running = await launchQemu(qemu, args, join(directory, name));
  started.push(running);
  // The QMP socket may appear before the serial file does.
  const serial = join(directory, name, 'serial');
  await until(() => existsSync(serial), 'QEMU creates its serial port');
  return running;
}

function open(running: RunningQemu): Promise<Qmp> {
  return openQmp({ path: running.qmpPath, onEvent: () => {}, onClose: () => {} });
}

/**
 * Joins the serial output of the named QEMUs in order, because a switchover may split a line
 * between two of them.
 */
function ticks(...names: readonly string[]): number[] {
  const text = names
    .map((name) => readFileSync(join(directory, name, 'serial'), 'latin1'))
    .join('');
  const lines = text.split('\n').slice(0, -1);
  return lines.map((line) => Number.parseInt(line.slice(-8), 16));
}

async function status(qmp: Qmp): Promise<string | undefined> {
  return (await qmp.ask<{ status?: string }>('query-migrate')).status;
}

async function reaches(qmp: Qmp, wanted: string): Promise<void> {
  await until(async () => (await status(qmp)) === wanted, `the migration is ${wanted}`, {
    seen: () => status(qmp),
  });
}

test('a writable disk is refused unless it is declared shared, and also once its file is renamed or replaced', async () => {
  const disk = join(directory, 'disk.raw');
  writeFileSync(disk, '');
  truncateSync(disk, 1 << 20);
  const drive = `if=none,id=d0,format=raw,file=${disk}`;
  const running = await start('disk', ['-drive', drive, '-device', 'virtio-blk-pci,drive=d0']);
  const qmp = await open(running);
  const drives = await readDrives(qmp, directory);
  const { pid } = running.process;
  await assert.rejects(checkDisks(drives, new Set(), pid), { code: 'ERR_DWCP_LOCAL_DISK' });
  await checkDisks(drives, new Set([disk]), pid);
  renameSync(disk, `${disk}.old`);
  await assert.rejects(checkDisks(drives, new Set([disk]), pid), /renamed, replaced or removed/);
  writeFileSync(disk, '');
  await assert.rejects(checkDisks(drives, new Set([disk]), pid), /renamed, replaced or removed/);
  const { memoryBytes, machine } = await describeMachine(qmp);
  assert.equal(memoryBytes, 64 * 2 ** 20);
  assert.match(machine['machine'] ?? '', /^pc-q35-\d/);
  await assert.rejects(qmp.ask('no-such-command'), { code: 'ERR_DWCP_QMP' });
  qmp.close();
});

test("when QEMU rejects its arguments, the launch error quotes QEMU's message", async () => {
  await assert.rejects(launchQemu(qemu, ['-no-such'], join(directory, 'bad')), /no-such/);
});

test("a source QEMU that never gets the return path's SHUT can be frozen and killed, and the destination runs the VM", async (t) => {
  const source = await start('source', []);
  const target = await start('target', ['-S', '-incoming', 'defer']);
  await until(() => ticks('source').length > 20, 'the guest counts');
  const [from, to] = [await open(source), await open(target)];
  t.after(() => {
    from.close();
    to.close();
  });
  for (const qmp of [from, to]) {
    const names = ['return-path', 'events'];
    const capabilities = names.map((capability) => ({ capability, state: true }));
    await qmp.ask('migrate-set-capabilities', { capabilities });
  }
  const incoming = join(directory, 'incoming');
  await to.ask('migrate-incoming', { uri: `unix:${incoming}` });
  const path = new ReturnPathFilter();
  let loaded = false;
  const relay = createServer((near) => {
    const far = connect(incoming);
    near.pipe(far);
    far.on('data', (bytes: Buffer) => {
      const step = path.push(bytes);
      loaded = step.isVmLoaded;
      near.write(step.bytesToForward);
    });
    for (const socket of [near, far]) socket.on('error', () => {});
  });
  t.after(() => relay.close());
  const outgoing = join(directory, 'outgoing');
  await new Promise<void>((resolve) => relay.listen(outgoing, resolve));
  await from.ask('migrate', { uri: `unix:${outgoing}` });
  await reaches(to, 'completed');
  await until(() => loaded, 'SHUT(0) is seen');
  assert.notEqual(await status(from), 'completed');
  await toPromise<void>((done) => freeze(source.process, done));
  const before = ticks('source').at(-1) ?? 0;
  await kill(source.process);
  assert.equal(isAlive(source.process), false);
  await to.ask('cont');
  await until(() => ticks('target').length > 20, 'the guest counts on');
  const all = ticks('source', 'target').filter((tick) => !Number.isNaN(tick));
  assert.ok((all.at(-1) ?? 0) > before + 10, 'the counter went on');
  const gaps = all.filter((tick, index) => index > 0 && tick !== (all[index - 1] ?? 0) + 1);
  assert.deepEqual(gaps, []);
});
