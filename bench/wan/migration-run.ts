/** One move of the saved guest over the WAN, by us or by QEMU itself, seen by the guest's client and the link. */
import { randomBytes } from 'node:crypto';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { type DemoCluster, startDemoCluster } from '../../src/cli/demo/cluster.ts';
import type { MemoryPath } from '../../src/ports/hypervisor.ts';
import type { TransferProfile } from '../../src/ports/transfer-profile.ts';
import { assert } from '../../src/util/assert.ts';
import { clientOf, linked, onTwoHosts } from '../cluster.ts';
import { prepareQemus, type QemuTuning, runs } from '../migration/qemu-alone.ts';
import type { VmHosts } from '../migration/qemu-run.ts';
import { killVm, launchVm, migrated, restoreVm, type VmHandle } from '../migration/qemu-vm.ts';
import { until } from '../until.ts';
import { LoadProcess, type SavedGuest } from './guest.ts';

/** The content that the destination has seen before: nothing, another VM of the same image, or this very VM. */
export type SeenBefore = 'nothing' | 'image' | 'vm';

export interface AgentsArm {
  readonly type: 'agents';
  readonly dataPath: MemoryPath['dataPath'];
  readonly profile: TransferProfile;
  readonly seen: SeenBefore;
}

/** `agents` is ours. */
export type WanArm =
  | AgentsArm
  | { readonly type: 'qemu'; readonly how: 'plain' }
  | { readonly type: 'qemu'; readonly how: 'xbzrle'; readonly cacheShare: number }
  | {
      readonly type: 'qemu';
      readonly how: 'multifd-zstd';
      readonly channels: number;
      readonly level: number;
    };

export interface WanMove {
  /** The time from the command until the guest has left the source and runs at its destination. */
  readonly totalMs: number;
  /** Longest time in which the guest's client had no answer. */
  readonly downtimeMs: number;
  /** The same client's longest gap before the move. */
  readonly longestGapBeforeMs: number;
  /** IP packets that the link delivered meanwhile, in both directions. */
  readonly wireBytes: number;
  /** The part of `wireBytes` from source to destination. */
  readonly forwardBytes: number;
  /** `forwardBytes` as a share of the link's capacity during the move. */
  readonly linkUse: number;
  /** Packets to the destination that found no room in the link's queue, of all that were sent to it. */
  readonly queueDropShare: number;
}

/** The link's own counters since its start. */
export interface LinkCount {
  readonly forwardBytes: number;
  readonly backwardBytes: number;
  readonly forwardPackets: number;
  readonly queueDrops: number;
}

export interface WanRunOptions {
  readonly vm: SavedGuest;
  /** Another VM of the same image. */
  readonly sibling: SavedGuest | null;
  readonly hosts: VmHosts;
  readonly addressA: string;
  readonly enterClient: readonly string[];
  readonly folder: string;
  readonly name: string;
  readonly maxDowntimeMs: number;
  /** The link's rate. */
  readonly rateBitsPerSec: number;
  readonly countLink: () => Promise<LinkCount>;
  /** Reports progress as the share of memory that is no longer outstanding, from 0 to 1. */
  readonly onShare: (share: number) => void;
}

/** A restored guest runs slowly at first, because TCG must translate its code again. */
const SETTLE_MS = 3_000;
const BEFORE_MS = 2_000;
/** The time for which the client keeps checking the guest after the move. */
const AFTERWARDS_MS = 1_500;
const MOVED_WITHIN_MS = 1_200_000;
const MIB = 2 ** 20;

/** The move itself; resolves when the guest runs at its destination. */
type Mover = (source: VmHandle) => Promise<void>;

export async function moveByQemu(
  options: WanRunOptions,
  arm: WanArm & { type: 'qemu' },
): Promise<WanMove> {
  const { vm, hosts, folder, name, maxDowntimeMs } = options;
  const more = ['-incoming', 'defer'];
  return await withSource(options, 'stream', async (source, measured) => {
    const target = await launchVm(vm, folder, `dest-${name}`, more, hosts.enterB);
    try {
      const uri = await prepareQemus(source.qmp, target.qmp, tuningOf(arm, vm.memoryBytes), {
        addressB: hosts.addressB,
        maxDowntimeMs,
        bytesPerSec: options.rateBitsPerSec / 8,
      });
      return await measured(async () => {
        await source.qmp.ask('migrate', { uri });
        await migrated(source.qmp, {
          withinMs: MOVED_WITHIN_MS,
          onInfo: ({ ram }) => {
            if (ram) options.onShare(1 - Math.min(1, ram.remaining / vm.memoryBytes));
          },
        });
        await runs(target.qmp);
      });
    } finally {
      target.qmp.close();
      await killVm(target.running);
    }
  });
}

function tuningOf(arm: WanArm & { type: 'qemu' }, memoryBytes: number): QemuTuning {
  if (arm.how === 'plain') return { capabilities: [] };
  if (arm.how === 'xbzrle') {
    const cacheBytes = 2 ** Math.floor(Math.log2(memoryBytes * arm.cacheShare));
    return {
      capabilities: ['xbzrle'],
      parameters: { 'xbzrle-cache-size': Math.max(MIB, cacheBytes) },
    };
  }
  const parameters = {
    'multifd-channels': arm.channels,
    'multifd-compression': 'zstd',
    'multifd-zstd-level': arm.level,
  };
  return { capabilities: ['multifd'], parameters };
}

/** A cluster of its own: nothing is left of earlier moves, in memory or on disk. */
export async function moveByAgents(options: WanRunOptions, arm: AgentsArm): Promise<WanMove> {
  const { vm, sibling, hosts, addressA } = options;
  const cluster = await startDemoCluster({
    settings: { qemu: { ...vm.qemu }, link: { mode: 'internet' } },
    settingsOf: (directory, node) => (arm.seen === 'nothing' ? {} : cacheOf(directory, node)),
    ...onTwoHosts({ a: addressA, b: hosts.addressB }, hosts.enterB),
  });
  try {
    await linked(cluster);
    if (arm.seen === 'nothing') return await moveInCluster(options, cluster, arm);
    const seen = arm.seen === 'vm' ? vm : sibling;
    assert(seen !== null, 'another VM of the image was saved');
    const before = { ...options, vm: seen, name: `${options.name}-before`, onShare: () => {} };
    await moveInCluster(before, cluster, arm);
    await cached(cluster, 'b');
    return await moveInCluster(options, cluster, arm);
  } finally {
    await cluster.stop();
  }
}

/** Settings for a content cache that never has to evict, with a secret that the agents share. */
export function cacheOf(directory: string, node: string): Readonly<Record<string, unknown>> {
  const secretFile = join(directory, 'tenant');
  if (!existsSync(secretFile))
    writeFileSync(secretFile, randomBytes(32).toString('hex'), { mode: 0o600 });
  return { cache: { dir: join(directory, `cache-${node}`), maxBytes: '16GiB', secretFile } };
}

/** Waits until the node's content cache has stored the arrived pages. */
export async function cached(cluster: DemoCluster, node: string): Promise<void> {
  await until(
    async () => {
      const { contentCache } = await clientOf(cluster, node).status();
      return contentCache !== null && contentCache.storedPages > 0 && !contentCache.isFilling;
    },
    `the content cache of ${node} is filled`,
    { withinMs: 300_000 },
  );
}

async function moveInCluster(
  options: WanRunOptions,
  cluster: DemoCluster,
  { dataPath, profile }: AgentsArm,
): Promise<WanMove> {
  const { vm, name, maxDowntimeMs } = options;
  const [a, b] = [clientOf(cluster, 'a'), clientOf(cluster, 'b')];
  return await withSource(options, dataPath, async (source, measured) => {
    source.qmp.close(); // QEMU listens to one at a time, and from now on to the agent
    await a.startGuest('qemu', name, { qmpPath: source.running.qmpPath });
    try {
      return await measured(async () => {
        const move = { to: 'b', verify: 'off', maxDowntimeMs, profile } as const;
        const receipt = await a.migrate(name, move, ({ remainingBytes }) => {
          options.onShare(1 - Math.min(1, remainingBytes / vm.memoryBytes));
        });
        assert(
          receipt.memory === dataPath,
          `the migration used the planned data path: ${receipt.memoryReason}`,
        );
      });
    } finally {
      const guest = (await b.guests()).find((each) => each.name === name);
      if (guest !== undefined) process.kill(guest.pid, 'SIGKILL');
    }
  });
}

/** Restores the saved guest for `work`, which passes its move to `measured` to be timed under load. */
async function withSource(
  options: WanRunOptions,
  dataPath: MemoryPath['dataPath'],
  work: (source: VmHandle, measured: (move: Mover) => Promise<WanMove>) => Promise<WanMove>,
): Promise<WanMove> {
  const { vm, folder, name, enterClient } = options;
  const source = await restoreVm(vm, folder, name, dataPath);
  const client = new LoadProcess(enterClient);
  try {
    return await work(source, (move) => measure(client, options, () => move(source)));
  } finally {
    client.kill();
    source.qmp.close();
    await killVm(source.running);
  }
}

async function measure(
  client: LoadProcess,
  { vm, countLink, rateBitsPerSec }: WanRunOptions,
  move: () => Promise<void>,
): Promise<WanMove> {
  await client.ask(vm.load);
  await delay(SETTLE_MS);
  await client.ask({ type: 'mark' });
  await delay(BEFORE_MS);
  const before = await client.report();
  assert(before.fault === null, `the guest answers as it should: ${before.fault}`);
  await client.ask({ type: 'mark' });
  const linkBefore = await countLink();
  const startedAtMs = performance.now();
  await move();
  const totalMs = performance.now() - startedAtMs;
  const link = await countLink();
  await delay(AFTERWARDS_MS);
  const after = await client.report();
  assert(after.fault === null, `the guest is what it was: ${after.fault}`);
  assert(after.operations > before.operations, 'the guest answers after its move');
  const passed = (what: keyof LinkCount): number => link[what] - linkBefore[what];
  return {
    totalMs,
    downtimeMs: after.longestGapMs,
    longestGapBeforeMs: before.longestGapMs,
    wireBytes: passed('forwardBytes') + passed('backwardBytes'),
    forwardBytes: passed('forwardBytes'),
    linkUse: rateBitsPerSec === 0 ? 0 : (passed('forwardBytes') * 8000) / totalMs / rateBitsPerSec,
    queueDropShare: passed('queueDrops') / passed('forwardPackets'),
  };
}
