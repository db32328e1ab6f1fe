/**
 * `npm run kills:disks -- 1 100`: for each seed a Linux guest moves with its disk while something is killed or cut. The
 * guest checks each block before it writes that block again, and reads all of its blocks twice a second. Its image is
 * qcow2, or raw with a third argument `raw`.
 */
import assert from 'node:assert/strict';
import { truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { MigrationReceipt } from '../../src/api.ts';
import { ImageRecords } from '../../src/hypervisors/vmm/disks/images/records.ts';
import { prepareLinuxVm } from '../../src/lab/linux-guest.ts';
import { TickWatch } from '../../src/lab/tick-watch.ts';
import { LINK_MODES, type LinkMode } from '../../src/ports/link-mode.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { Draw } from '../integration/faults/draw.ts';
import { armFailPoint, isArmed } from '../integration/faults/fail-point.ts';
import { guestProcesses, isFrozen } from '../integration/faults/processes.ts';
import { bundled } from '../util/bundled.ts';
import { clientOf, startCluster } from '../util/cluster.ts';
import { assertNoDifference } from '../util/no-difference.ts';
import { until } from '../util/until.ts';
import { MIB, makeQcow2 } from './images.ts';

const NODES = ['a', 'b', 'c'];
/**
 * Killing a destination QEMU that has loaded the VM's state may lose the VM, so QEMUs are killed
 * only at these steps.
 */
const EARLY_STEPS = ['before openOutgoing', 'before round', 'after round', 'before stopAndCopy'];
const SOURCE_STEPS = [
  ...EARLY_STEPS,
  ...['after stopAndCopy', 'before freeze', 'after freeze', 'after put fence', 'after send fenced'],
  ...['before outgoing.digests', 'before destroySource'],
];
const DESTINATION_STEPS = [
  ...['before prepareIncoming', 'after prepareIncoming', 'before load', 'after load'],
  ...['after put arrival', 'before resume', 'after resume', 'before incoming.digests'],
];
const VICTIMS = [
  'source',
  'destination',
  'both agents',
  'link',
  'destination QEMU',
  'image server',
] as const;
/** After this many ticks, at 50 a second, the guest has read each of its 64 blocks. */
const CHECKED_AFTER_TICKS = 40;
const SLOWLY = { everyMs: 100, withinMs: 300_000 };
/** With fewer seeds than this, every migration may happen to be aborted by its fault. */
const SEEDS_WITH_A_MIGRATION = 10;

const [first = '1', last = first, format = 'qcow2'] = process.argv.slice(2);
const workload = `dwcp.fill=0 dwcp.dirty=4096 dwcp.disk=${MIB / 4} dwcp.disk-dirty=${MIB / 2}`;
const { qemu, args } = await prepareLinuxVm('disk', 128 * MIB, workload);
const cluster = await startCluster({
  settings: { qemu, log: { level: 'error' } },
  program: await bundled(new URL('../integration/faults/faulty-agent.js', import.meta.url)),
  environment: (directory, node) => ({ DWCP_FAIL_POINT: join(directory, `${node}.fail`) }),
});
const watch = new TickWatch(cluster.dataDirs);
for (const signal of ['SIGINT', 'SIGTERM']) {
  process.on(signal, () => void cluster.stop().then(() => process.exit(1)));
}
try {
  let home = await startGuest();
  const counts = { moved: 0, stayed: 0 };
  for (let seed = Number(first); seed <= Number(last); seed += 1) {
    const story = await migrateWithFault(home, new Draw(seed));
    const before = home;
    home = await settled();
    // Judge by where the guest runs, because a killed agent returns no receipt.
    counts[home === before ? 'stayed' : 'moved'] += 1;
    console.log(`seed ${seed}: ${story}; whole on ${home}`);
  }
  const { moved, stayed } = counts;
  const tally = `seeds ${first} to ${last}, ${format}: ${moved} moved, ${stayed} stayed`;
  assert.ok(
    moved > 0 || stayed < SEEDS_WITH_A_MIGRATION,
    `${tally}: no disk was checked after a move`,
  );
  console.log(`${tally}, no bad block`);
} finally {
  watch.close();
  await cluster.stop();
}

async function startGuest(): Promise<string> {
  const file = join(cluster.directory, 'disk');
  writeFileSync(file, '');
  if (format === 'raw') truncateSync(file, 8 * MIB);
  else await makeQcow2(file, 8 * MIB);
  await until(isCalm, 'the group stands', SLOWLY);
  const drive = ['-drive', `id=vda,if=virtio,format=${format},file=${file}`];
  await clientOf(cluster, 'a').startGuest('qemu', 'vm', { args: [...args, ...drive] });
  await watch.ready();
  return 'a';
}

async function migrateWithFault(home: string, draw: Draw): Promise<string> {
  const pick = <T>(items: readonly T[]): T => items[draw.below(items.length)] as T;
  const to = pick(NODES.filter((node) => node !== home));
  const victim = pick(VICTIMS.filter((each) => each !== 'image server' || format !== 'raw'));
  const isQemu = victim === 'destination QEMU' || victim === 'image server';
  const step = pick(isQemu ? EARLY_STEPS : [...SOURCE_STEPS, ...DESTINATION_STEPS]);
  const failPointHost = SOURCE_STEPS.includes(step) ? home : to;
  const path = join(cluster.directory, `${failPointHost}.fail`);
  const delayMs = step === 'before round' ? draw.below(60) : 0;
  // The link mode decides whether pages are staged and when memory is compared. Pin it, or it would
  // vary with the load.
  const mode = pick(LINK_MODES);
  await pinMode(home, to, mode);
  // The agent with the fail point pauses at that step while the victim is killed.
  armFailPoint(path, { step, action: victim === 'link' ? 'cutLink' : 'stop', skip: 0, delayMs });
  const migration = clientOf(cluster, home)
    .migrate('vm', { to, disks: 'copy', maxDowntimeMs: 5_000 }, () => {})
    .catch((error: DwcpError) => error);
  const hasFailed = (): boolean =>
    !isArmed(path) && (victim === 'link' || isFrozen(cluster.pid(failPointHost)));
  await until(hasFailed, step).catch(async () =>
    assert.fail(`never ${step}: ${describe(await migration)}`),
  );
  for (const { pid, args } of isQemu ? qemusOf(to) : []) {
    if (args.includes('dwcp-image') === (victim === 'image server')) process.kill(pid, 'SIGKILL');
  }
  const agents: Record<string, string[]> = {
    source: [home],
    destination: [to],
    'both agents': [home, to],
  };
  const dead = agents[victim] ?? [];
  await Promise.all(dead.map((node) => cluster.crash(node)));
  if (!dead.includes(failPointHost)) process.kill(cluster.pid(failPointHost), 'SIGCONT');
  await Promise.all(dead.map((node) => cluster.restart(node)));
  const ending = await migration;
  assertNoDifference(ending);
  return `${home} -> ${to} (${mode}), ${victim} lost ${step}: ${describe(ending)}`;
}

function describe(ending: MigrationReceipt | DwcpError): string {
  if (ending instanceof DwcpError) return `${ending.code} ${ending.message.slice(0, 100)}`;
  return `moved, verified ${ending.verified}`;
}

async function pinMode(from: string, to: string, mode: LinkMode): Promise<void> {
  await clientOf(cluster, from).setLinkMode(to, mode);
  await clientOf(cluster, to).setLinkMode(from, mode);
  const isInForce = async (): Promise<boolean> => {
    const { peers } = await clientOf(cluster, from).status();
    return peers.some((peer) => peer.id === to && peer.mode === mode);
  };
  await until(isInForce, `the link is in mode ${mode}`, SLOWLY);
}

/**
 * Returns the only host that runs a QEMU. Checks that the guest's blocks are intact there, and that
 * no other host would start its image.
 */
async function settled(): Promise<string> {
  const hosts = (): readonly string[] => NODES.flatMap((node) => qemusOf(node).map(() => node));
  await until(async () => (await isCalm()) && hosts().length === 1, 'one QEMU is left', SLOWLY);
  const wanted = watch.report().operations + CHECKED_AFTER_TICKS;
  await until(() => watch.report().operations > wanted, 'the guest works', SLOWLY);
  assert.equal(watch.fault, null);
  const current = NODES.filter((node, index) => {
    const [record] = new ImageRecords(cluster.dataDirs[index] ?? '').of('vm');
    return record === undefined ? node === 'a' : record.state === 'here';
  });
  assert.deepEqual(current, hosts());
  return current[0] ?? '';
}

async function isCalm(): Promise<boolean> {
  const each = [...cluster.clients.values()].map(async (client) => {
    const [{ peers, group }, migrations] = await Promise.all([
      client.status(),
      client.migrations(),
    ]);
    const isOver = migrations.every(
      ({ phase }) => phase === 'completed' || phase === 'failed' || phase === 'cancelled',
    );
    return isOver && group.leader !== null && peers.every(({ connected }) => connected);
  });
  return (await Promise.all(each).catch(() => [false])).every(Boolean);
}

function qemusOf(node: string): ReturnType<typeof guestProcesses> {
  const socket = `unix:${join(cluster.directory, node)}/`;
  return guestProcesses('qemu-system').filter(({ args }) =>
    args.some((arg) => arg.startsWith(socket)),
  );
}
