import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync, mkdtempSync, readdirSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import type { AdminClient } from '../../../src/agent/admin-client.ts';
import type { MigrationProgress } from '../../../src/api.ts';
import { type DemoCluster, startDemoCluster } from '../../../src/cli/demo/cluster.ts';
import { TickWatch } from '../../../src/cli/demo/tick-watch.ts';
import { processesWith } from '../../../src/hypervisors/qemu/find-process.ts';
import { launchQemu, openQmp, qmpArgument } from '../../../src/hypervisors/qemu/launch.ts';
import { filledBytes, sharedFiles } from '../../../src/hypervisors/qemu/memory.ts';
import type { QemuBinary } from '../../../src/ports/hypervisor.ts';
import { kill } from '../../hypervisors/waiting.ts';

const found = execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8', timeout: 300_000 });
const { binary, args, env } = JSON.parse(found) as QemuBinary;
const qemu: QemuBinary = { binary, args, env };
const folder = mkdtempSync(join(tmpdir(), 'dwcp-qemu-move-'));
const firmware = join(folder, 'counter.bin');
execFileSync('node', ['scripts/guests/counter.mjs', firmware]);
after(() => rmSync(folder, { recursive: true, force: true }));

const PAGES = 16384;
const MACHINE = ['-machine', 'q35,accel=tcg,memory-backend=mem0', '-m', '64M', '-nodefaults'];
const COUNTER = ['-display', 'none', '-bios', firmware, '-serial', 'file:@RUN@/serial'];
const SHARED = ['-object', 'memory-backend-memfd,id=mem0,size=64M,share=on'];
const GUEST = [...MACHINE, ...SHARED, ...COUNTER];
/** The counter's own memory shrinks to a few kilobytes; what is slow has to be large as no codec can help. */
const NOISY = withNoise(2 ** 20);
/** More than is on its way at a time: QEMU cannot have sent all of it when the link is gone. */
const LOUD = withNoise(16 * 2 ** 20);

interface Hosts {
  readonly cluster: DemoCluster;
  readonly a: AdminClient;
  readonly b: AdminClient;
  readonly watch: TickWatch;
}

/**
 * By the direct road memory goes past QEMU. Within QEMU's stream pages go apart from the rest in `internet`, and the
 * stream goes as it is in `datacenter`.
 */
type Mode = 'internet' | 'datacenter';
type Road = 'direct' | 'stream';
const WAYS: readonly { readonly road: Road; readonly mode: Mode }[] = [
  { road: 'direct', mode: 'internet' },
  { road: 'direct', mode: 'datacenter' },
  { road: 'stream', mode: 'internet' },
  { road: 'stream', mode: 'datacenter' },
];
/** On however busy a machine. */
const AGENT_BACK_WITHIN_MS = 300_000;

/** A memfd is sent within the stream by recent QEMUs, unless dwcp starts the guest and gives the file a name. */
async function start(
  { cluster, a, watch }: Hosts,
  args: readonly string[],
  road: Road = 'direct',
): Promise<void> {
  if (road === 'direct') await a.startGuest('qemu', 'vm', { args });
  else {
    // Its twins have the same file, by the name that it has here.
    const serial = ['-chardev', 'file,id=serial,path=@RUN@/serial,append=on'];
    const words = args.map((word) => word.replace('file:@RUN@/serial', 'chardev:serial'));
    const { qmpPath } = await launchQemu(qemu, [...serial, ...words], operatorsGuest(cluster));
    await a.startGuest('qemu', 'vm', { qmpPath });
  }
  await watch.ready();
}

async function withHosts(
  work: (hosts: Hosts) => Promise<void>,
  mode: Mode = 'datacenter',
  resumeGraceMs: number = 2000,
): Promise<void> {
  // Small chunks tell progress in the midst of a small guest. Spinning guests keep a leader from its heartbeats.
  const cluster = await startDemoCluster({
    settings: {
      qemu,
      migrations: { resumeGraceMs },
      link: { mode, chunkBytes: 2 ** 16 },
      group: { electionMs: 600 },
    },
  });
  const watch = new TickWatch([...cluster.dataDirs, operatorsDir(cluster)]);
  try {
    const [a, b] = [cluster.clients.get('a'), cluster.clients.get('b')];
    assert.ok(a !== undefined && b !== undefined);
    await linked(a);
    await work({ cluster, a, b, watch });
  } finally {
    watch.close();
    await cluster.stop();
    for (const pid of processesWith(qmpArgument(operatorsGuest(cluster)))) {
      process.kill(pid, 'SIGKILL');
    }
  }
}

async function linked(client: AdminClient): Promise<void> {
  for (let tries = 0; tries < 400; tries += 1) {
    const { peers } = await client.status();
    if (peers.some((peer) => peer.id !== 'c' && peer.connected)) return;
    await delay(50);
  }
  assert.fail('a and b did not link');
}

/** Resolves when the guest counted on by so much; its counts so far had no gap. */
async function countsOn(watch: TickWatch, by: number): Promise<void> {
  const from = watch.report().operations;
  for (let tries = 0; tries < 200; tries += 1) {
    if (watch.report().operations >= from + by) return assert.equal(watch.fault, null);
    await delay(25);
  }
  assert.fail(`the guest stands at ${watch.report().operations}, was at ${from}`);
}

async function states(client: AdminClient): Promise<readonly string[]> {
  return (await client.guests()).map(({ state }) => state);
}

for (const { road, mode } of WAYS) {
  test(`a QEMU guest moves there (${road}) and back in ${mode} mode, compared page by page, and counts on without a gap`, () =>
    withHosts((hosts) => movesThereAndBack(hosts, road, mode), mode));
}

async function movesThereAndBack(hosts: Hosts, road: Road, mode: Mode): Promise<void> {
  const { a, b, watch } = hosts;
  await start(hosts, GUEST, road);
  for (const [from, to, name, by] of [
    [a, b, 'b', road],
    // Its twin was started by dwcp.
    [b, a, 'a', 'direct'],
  ] as const) {
    let encodedPages = 0;
    const receipt = await from.migrate('vm', { to: name }, (progress) => {
      encodedPages = progress.compressedPages + progress.deltaPages;
    });
    assert.equal(encodedPages > 0, mode === 'internet', `${encodedPages} pages were encoded`);
    assert.deepEqual([receipt.comparedPages, receipt.differentPages], [PAGES, 0]);
    assert.equal(receipt.verified, true);
    assert.equal(receipt.memory, by, receipt.memoryReason ?? '');
    assert.deepEqual([await states(from), await states(to)], [[], ['running']]);
    await countsOn(watch, 30);
  }
}

test('memory that a guest never touched takes none at its destination, and is compared all the same', () =>
  withHosts(async (hosts) => {
    await start(
      hosts,
      NOISY.map((word) => word.replace(/64M(?=,|$)/, '1G')),
    );
    const receipt = await hosts.a.migrate('vm', { to: 'b' }, () => {});
    assert.deepEqual([receipt.comparedPages, receipt.differentPages], [16 * PAGES, 0]);
    assert.ok(receipt.zeroPages > 15 * PAGES, `${receipt.zeroPages} pages of zeros`);
    const filled = filledBytes((await hosts.b.guests())[0]?.pid ?? 0);
    assert.ok(filled >= 2 ** 20 && filled < 2 ** 25, `${filled} bytes are filled`);
    await countsOn(hosts.watch, 10);
  }));

test('a guest that may be slowed down takes the road on which QEMU can do that', () =>
  withHosts(async (hosts) => {
    await start(hosts, GUEST);
    const receipt = await hosts.a.migrate('vm', { to: 'b', throttlePercentMax: 50 }, () => {});
    assert.deepEqual([receipt.memory, receipt.verified], ['stream', true]);
    assert.match(receipt.memoryReason ?? '', /throttling/);
  }));

test('with its flags off a guest moves within the stream of QEMU', () =>
  withHosts(async (hosts) => {
    await start(hosts, GUEST);
    for (const flag of ['direct-memory', 'encoding-v3'] as const) {
      await hosts.a.rollout({ type: 'start', flag });
      await hosts.a.rollout({ type: 'abort', flag });
    }
    const receipt = await hosts.a.migrate('vm', { to: 'b' }, () => {});
    assert.deepEqual([receipt.memory, receipt.verified], ['stream', true]);
    assert.match(receipt.memoryReason ?? '', /direct-memory/);
  }));

test('private memory is compared before the resume where that fits the downtime, else afterwards', () =>
  withHosts(async (hosts) => {
    const unshared = ['-object', 'memory-backend-ram,id=mem0,size=64M'];
    await start(hosts, [...MACHINE, ...unshared, ...COUNTER]);
    for (const [from, to, maxDowntimeMs, isBefore] of [
      [hosts.a, 'b', 5_000, true],
      [hosts.b, 'a', 250, false],
    ] as const) {
      const said: string[] = [];
      const receipt = await from.migrate('vm', { to, maxDowntimeMs }, (now) =>
        said.push(now.reason),
      );
      assert.deepEqual([receipt.memory, receipt.verified], ['stream', true]);
      assert.equal(said.includes('comparing memory before the guest resumes'), isBefore);
      await countsOn(hosts.watch, 10);
    }
  }));

test('over a slow link a round lasts until its pages are there, so that the move converges', () =>
  withHosts(async ({ a, b, watch }) => {
    await a.startGuest('qemu', 'vm', { args: NOISY });
    await watch.ready();
    const receipt = await a.migrate('vm', { to: 'b', maxBandwidth: 500_000 }, () => {});
    assert.equal(receipt.verified, true);
    await countsOn(watch, 10);
    assert.deepEqual([await states(a), await states(b)], [[], ['running']]);
  }, 'internet'));

test('what cannot be moved or checked is refused before the destination hears of it', () =>
  withHosts(async ({ a, b, watch }) => {
    const disk = join(folder, 'disk.raw');
    execFileSync('truncate', ['-s', '1M', disk]);
    const drive = ['-drive', `if=none,id=d0,format=raw,file=${disk}`];
    const device = ['-device', 'virtio-blk-pci,drive=d0'];
    const halves = ['n0', 'n1'].flatMap((id) => {
      return ['-object', `memory-backend-ram,id=${id},size=32M`, '-numa', `node,memdev=${id}`];
    });
    const machine = ['-machine', 'q35,accel=tcg', '-m', '64M', '-nodefaults'];
    await a.startGuest('qemu', 'vm', {
      args: [...machine, ...halves, ...COUNTER, ...drive, ...device],
    });
    await watch.ready();
    const move = (verify: 'after' | 'strict' | 'off') =>
      a.migrate('vm', { to: 'b', verify }, () => {});
    await assert.rejects(move('after'), { code: 'ERR_DWCP_UNSUPPORTED' });
    await assert.rejects(move('strict'), { code: 'ERR_DWCP_UNSUPPORTED' });
    await assert.rejects(move('off'), { code: 'ERR_DWCP_LOCAL_DISK' });
    await countsOn(watch, 10);
    assert.deepEqual([await states(a), await states(b)], [['running'], []]);
  }));

test('an agent adopts a running QEMU by its socket, and after kill -9 of that agent it still runs', () =>
  withHosts(async ({ cluster, a, watch }) => {
    const { process, qmpPath } = await launchQemu(qemu, GUEST, operatorsGuest(cluster));
    await a.startGuest('qemu', 'vm', { qmpPath });
    await watch.ready();
    await cluster.crash('a');
    await countsOn(watch, 10);
    await cluster.restart('a');
    const [guest] = await a.guests();
    assert.deepEqual([guest?.pid, guest?.state], [process.pid, 'running']);
    await kill(process);
  }));

/**
 * Starts a move so slow that its stream is under way for seconds; resolves in the midst of it. QEMU, which
 * sees our window and not the link, may have stopped the guest by then.
 */
async function moveUnderWay(
  hosts: Hosts,
  road: Road,
): Promise<{ readonly rejected: Promise<void> }> {
  const { a, watch } = hosts;
  await start(hosts, NOISY, road);
  let hasStarted = (): void => {};
  const started = new Promise<void>((resolve) => {
    hasStarted = resolve;
  });
  const onProgress = ({ phase, wireBytes }: MigrationProgress): void => {
    const isUnderWay = phase === 'precopy' || phase === 'stopAndCopy';
    if (isUnderWay && wireBytes > 100_000) hasStarted();
  };
  const move = a.migrate('vm', { to: 'b', maxBandwidth: 50_000 }, onProgress);
  const rejected = assert.rejects(move, { code: 'ERR_DWCP_PEER_UNREACHABLE' });
  // It is awaited later; failing before that must not end the process before it cleaned up.
  rejected.catch(() => {});
  await Promise.race([started, move.then(() => assert.fail('the move ended before its midst'))]);
  assert.equal(qemuFolders(hosts.cluster, 1).length, 1, 'its twin waits');
  watch.reset();
  return { rejected };
}

async function moveSucceeds({ cluster, a, b, watch }: Hosts): Promise<void> {
  assert.ok(watch.report().longestGapMs < 1000, `${watch.report().longestGapMs} ms`);
  await linked(a);
  const receipt = await a.migrate('vm', { to: 'b' }, () => {});
  assert.equal(receipt.verified, true);
  await countsOn(watch, 10);
  assert.deepEqual([await states(a), await states(b)], [[], ['running']]);
  assert.deepEqual(qemuFolders(cluster, 0), [], 'the source left nothing behind');
}

async function destinationDies(hosts: Hosts, road: Road): Promise<void> {
  const { rejected } = await moveUnderWay(hosts, road);
  await hosts.cluster.crash('b');
  await rejected;
  await countsOn(hosts.watch, 10);
  await hosts.cluster.restart('b');
  await comesTo(
    () => qemuFolders(hosts.cluster, 1).length === 0,
    'the twin and its folder are gone',
  );
  await moveSucceeds(hosts);
}

async function sourceDies(hosts: Hosts, road: Road): Promise<void> {
  const { rejected } = await moveUnderWay(hosts, road);
  await hosts.cluster.crash('a');
  await rejected;
  const [twin] = processesOf(hosts.cluster, 1);
  // A guest that QEMU had stopped by then stands until its agent is back and the group says that it is ours.
  await hosts.cluster.restart('a');
  await comesTo(async () => (await states(hosts.b)).join() === 'running', 'its move goes on');
  await countsOn(hosts.watch, 10);
  const [guest] = await hosts.b.guests();
  assert.notEqual(guest?.pid, twin, 'the first twin ended with its stream');
  await comesTo(() => qemuFolders(hosts.cluster, 0).length === 0, 'the source left nothing behind');
  assert.equal(qemuFolders(hosts.cluster, 1).length, 1, 'nor did the first twin');
}

function ramOf(pid = 0): readonly number[] {
  return sharedFiles(pid).map(({ inode }) => inode);
}

async function destinationComesBack(hosts: Hosts, road: Road): Promise<void> {
  const { cluster, a, b, watch } = hosts;
  await start(hosts, LOUD, road);
  await a.setMaxBandwidth('b', 500_000);
  let crashing: Promise<void> | null = null;
  // A busy machine may load too slowly for less.
  const terms = { to: 'b', maxDowntimeMs: 5_000 } as const;
  const moving = a.migrate('vm', terms, ({ phase, ackedBytes }) => {
    if (phase === 'precopy' && ackedBytes > 500_000) crashing ??= cluster.crash('b');
  });
  await comesTo(() => crashing !== null, 'pages come');
  await crashing;
  const ram = road === 'direct' ? ramOf(processesOf(cluster, 1)[0]) : null;
  await countsOn(watch, 10);
  await a.setMaxBandwidth('b', 0);
  await cluster.restart('b');
  const { restarts, verified, comparedPages } = await moving;
  assert.deepEqual(
    { restarts, verified, comparedPages },
    { restarts: 1, verified: true, comparedPages: PAGES },
  );
  const [arrived] = await b.guests();
  if (road === 'direct') {
    assert.deepEqual(ramOf(arrived?.pid), ram, 'the RAM was kept');
    assert.ok(filledBytes(arrived?.pid ?? 0) < 48 * 2 ** 20, 'its holes are holes still');
  }
  await countsOn(watch, 10);
  assert.deepEqual([await states(a), await states(b)], [[], ['running']]);
  assert.equal(qemuFolders(cluster, 1).length, 1, 'the orphan and its folder are gone');
}

for (const { road, mode } of WAYS) {
  const way = `${road}, ${mode}`;
  test(`kill -9 of the destination in mid-stream (${way}): the guest goes on, its twin is removed, the next move succeeds`, () =>
    withHosts((hosts) => destinationDies(hosts, road), mode));
  test(`kill -9 of a destination that comes back (${way}): the same move sends the guest to a fresh twin`, () =>
    withHosts((hosts) => destinationComesBack(hosts, road), mode, AGENT_BACK_WITHIN_MS));
  test(`kill -9 of the source in mid-stream (${way}): the guest goes on, and the next agent moves it with a fresh twin`, () =>
    withHosts((hosts) => sourceDies(hosts, road), mode, AGENT_BACK_WITHIN_MS));
}

async function twinIsKilled(hosts: Hosts, road: Road): Promise<void> {
  const { cluster, a, b, watch } = hosts;
  await start(hosts, NOISY, road);
  const killed: number[] = [];
  const killTwin = (): void => {
    const [pid] = processesOf(cluster, 1);
    if (pid === undefined || killed.includes(pid) || killed.length === 2) return;
    killed.push(pid);
    process.kill(pid, 'SIGKILL');
  };
  const onProgress = ({ phase, wireBytes }: MigrationProgress): void => {
    if (phase === 'precopy' && wireBytes > 300_000 * (killed.length + 1)) killTwin();
  };
  const slowly = { to: 'b', maxBandwidth: 300_000, verify: 'strict' } as const;
  const receipt = await a.migrate('vm', slowly, onProgress);
  assert.equal(killed.length, 2, 'both were killed in its midst');
  assert.equal(receipt.verified, true);
  assert.deepEqual([receipt.comparedPages, receipt.differentPages], [PAGES, 0]);
  await countsOn(watch, 10);
  assert.deepEqual([await states(a), await states(b)], [[], ['running']]);
  const [guest] = await b.guests();
  assert.ok(guest !== undefined && !killed.includes(guest.pid ?? 0));
}

for (const road of ['direct', 'stream'] as const) {
  test(`a twin that is killed while pages come (${road}) is started anew, and its source never notices`, () =>
    withHosts((hosts) => twinIsKilled(hosts, road), 'internet'));
}

/** Starts a move that lasts until the link's limit is lifted, and resolves once pages go. */
async function endlessMove(a: AdminClient) {
  await a.setMaxBandwidth('b', 100_000);
  let isUnderWay = false;
  const moving = a.migrate('vm', { to: 'b', maxDowntimeMs: 5_000 }, ({ wireBytes }) => {
    isUnderWay ||= wireBytes > 0;
  });
  moving.catch(() => {});
  await comesTo(() => isUnderWay, 'pages go');
  return { moving };
}

async function killTwins(cluster: DemoCluster, count: number): Promise<void> {
  const killed: number[] = [];
  await comesTo(() => {
    const pid = processesOf(cluster, 1).find((each) => !killed.includes(each));
    if (pid !== undefined && process.kill(pid, 'SIGKILL')) killed.push(pid);
    return killed.length === count;
  }, `${count} twins are started`);
}

test('a twin may die ten times; a twin that dies every time fails the move, and the guest goes on', () =>
  withHosts(async (hosts) => {
    const { cluster, a, b, watch } = hosts;
    await start(hosts, LOUD);
    const failing = await endlessMove(a);
    await killTwins(cluster, 17);
    await assert.rejects(failing.moving, { code: 'ERR_DWCP_GUEST_FAILED' });
    await countsOn(watch, 10);
    assert.deepEqual([await states(a), await states(b)], [['running'], []]);
    await comesTo(() => qemuFolders(cluster, 1).length === 0, 'its folder is removed');
    const { moving } = await endlessMove(a);
    await killTwins(cluster, 10);
    await a.setMaxBandwidth('b', 0);
    assert.equal((await moving).verified, true);
    await countsOn(watch, 10);
  }));

test('memory that lies on a shared disk goes by name', () =>
  withHosts(async ({ a, watch }) => {
    const file = join(folder, `noise-${16 * 2 ** 20}.bin`);
    const args = [...LOUD, '-drive', `if=virtio,format=raw,file=${file}`];
    await a.startGuest('qemu', 'vm', { args, sharedDisks: [file] });
    await watch.ready();
    const wishes = { to: 'b', disks: 'auto', maxDowntimeMs: 5_000 } as const;
    const { verified, duplicatePages } = await a.migrate('vm', wishes, () => {});
    assert.equal(verified, true);
    assert.ok(duplicatePages > 100, `${duplicatePages} of the noise's 4096 pages`);
  }, 'internet'));

test('a device that is unplugged during the rounds fails the move by name, and never comes back', () =>
  withHosts(async (hosts) => {
    const path = join(hosts.cluster.directory, 'monitor');
    const usb = ['-device', 'qemu-xhci', '-device', 'usb-tablet,id=tablet'];
    await start(hosts, [...LOUD, ...usb, '-qmp', `unix:${path},server=on,wait=off`]);
    const monitor = await openQmp({ path, onEvent: () => {}, onClose: () => {} });
    const { moving } = await endlessMove(hosts.a);
    await monitor.ask('device_del', { id: 'tablet' }).finally(() => monitor.close());
    await hosts.a.setMaxBandwidth('b', 0);
    await assert.rejects(moving, /"vm" changed while it moved: device tablet/);
    await countsOn(hosts.watch, 10);
  }));

test('a RAM file that is truncated during its move fails the move by name, and the agent lives', (t) =>
  withHosts(async (hosts) => {
    const file = `/dev/shm/dwcp-test-ram-${process.pid}`;
    t.after(() => rmSync(file, { force: true }));
    const backend = `memory-backend-file,mem-path=${file}`;
    await start(
      hosts,
      LOUD.map((word) => word.replace('memory-backend-memfd', backend)),
    );
    const { moving } = await endlessMove(hosts.a);
    // The guest never touches the noise in its upper memory.
    truncateSync(file, 24 * 2 ** 20);
    await hosts.a.setMaxBandwidth('b', 0);
    await assert.rejects(moving, /a RAM file of "vm" was truncated/);
    await countsOn(hosts.watch, 10);
    assert.deepEqual(await states(hosts.a), ['running']);
  }));

function withNoise(sizeBytes: number): readonly string[] {
  const noise = join(folder, `noise-${sizeBytes}.bin`);
  writeFileSync(noise, randomBytes(sizeBytes));
  return [...GUEST, '-device', `loader,file=${noise},addr=0x1000000,force-raw=on`];
}

async function comesTo(holds: () => boolean | Promise<boolean>, what: string): Promise<void> {
  for (let tries = 0; tries < 2400; tries += 1) {
    if (await holds()) return;
    await delay(25);
  }
  assert.fail(`not in time: ${what}`);
}

/** Where no agent looks for guests of its own. */
function operatorsDir(cluster: DemoCluster): string {
  return join(cluster.directory, 'operator');
}

function operatorsGuest(cluster: DemoCluster): string {
  return join(operatorsDir(cluster), 'qemu-guests', 'vm');
}

/** QEMUs of a host that live. */
function processesOf(cluster: DemoCluster, host: number): readonly number[] {
  const guests = join(cluster.dataDirs[host] ?? '', 'qemu-guests');
  return qemuFolders(cluster, host).flatMap((name) =>
    processesWith(qmpArgument(join(guests, name))),
  );
}

/** Folders of guests on a host, with a QEMU or without. */
function qemuFolders(cluster: DemoCluster, host: number): readonly string[] {
  const guests = join(cluster.dataDirs[host] ?? '', 'qemu-guests');
  if (!existsSync(guests)) return [];
  return readdirSync(guests);
}
