/** One move of the saved guest over the WAN, by us or by QEMU itself, seen by the guest's client and the link. */
import { randomBytes } from 'node:crypto';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type DemoCluster, startDemoCluster } from '../../src/lab/cluster.ts';
import type { MemoryPath } from '../../src/ports/hypervisor.ts';
import type { TransferProfile } from '../../src/ports/transfer-profile.ts';
import { assert } from '../../src/util/assert.ts';
import { clientOf, linked, onTwoHosts } from '../cluster.ts';
import type { GuestObserver } from '../migration/guest-observer.ts';
import { multifdZstd, ONE_STREAM, type QemuTuning } from '../migration/qemu-alone.ts';
import {
  migrateWithAgents,
  migrateWithQemu,
  type VmHosts,
  type VmMigration,
  type VmRun,
} from '../migration/qemu-run.ts';
import { until } from '../until.ts';
import { type ClientObservation, clientObserver } from './client-observer.ts';
import type { SavedGuest } from './guest.ts';

/** The content that the destination has seen before: nothing, another VM of the same image, or this very VM. */
export type CachedContent = 'nothing' | 'image' | 'vm';

export interface AgentsArm {
  readonly type: 'agents';
  readonly dataPath: MemoryPath['dataPath'];
  readonly profile: TransferProfile;
  readonly seen: CachedContent;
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

export interface WanMigration {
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
  readonly directory: string;
  readonly name: string;
  readonly maxDowntimeMs: number;
  readonly countLink: () => Promise<LinkCount>;
  /** Reports progress as the share of memory that is no longer outstanding, from 0 to 1. */
  readonly onShare: (share: number) => void;
}

const MIB = 2 ** 20;

export async function migrateOverWan(options: WanRunOptions, arm: WanArm): Promise<WanMigration> {
  if (arm.type === 'agents') return await migrateWithNewAgents(options, arm);
  return figuresOf(
    await migrateWithQemu(runOf(options), tuningOf(arm, options.vm.memoryBytes)),
    options,
  );
}

function tuningOf(arm: WanArm & { type: 'qemu' }, memoryBytes: number): QemuTuning {
  if (arm.how === 'plain') return ONE_STREAM;
  if (arm.how === 'xbzrle') {
    const cacheBytes = 2 ** Math.floor(Math.log2(memoryBytes * arm.cacheShare));
    return {
      capabilities: ['xbzrle'],
      parameters: { 'xbzrle-cache-size': Math.max(MIB, cacheBytes) },
    };
  }
  return multifdZstd(arm.channels, arm.level);
}

/** A cluster of its own: nothing is left of earlier moves, in memory or on disk. */
async function migrateWithNewAgents(options: WanRunOptions, arm: AgentsArm): Promise<WanMigration> {
  const { vm, sibling, hosts, addressA } = options;
  const cluster = await startDemoCluster({
    settings: { qemu: { ...vm.qemu }, link: { mode: 'internet' } },
    settingsOf: (directory, node) => (arm.seen === 'nothing' ? {} : cacheOf(directory, node)),
    ...onTwoHosts({ a: addressA, b: hosts.addressB }, hosts.enterB),
  });
  try {
    await linked(cluster);
    if (arm.seen === 'nothing') return await migrateInCluster(options, cluster, arm);
    const seen = arm.seen === 'vm' ? vm : sibling;
    assert(seen !== null, 'another VM of the image was saved');
    const before = { ...options, vm: seen, name: `${options.name}-before`, onShare: () => {} };
    await migrateInCluster(before, cluster, arm);
    await cached(cluster, 'b');
    return await migrateInCluster(options, cluster, arm);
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

async function migrateInCluster(
  options: WanRunOptions,
  cluster: DemoCluster,
  { dataPath, profile }: AgentsArm,
): Promise<WanMigration> {
  const migration = await migrateWithAgents(runOf(options), cluster, {
    dataPath,
    profile,
    verify: 'off',
  });
  return figuresOf(migration, options);
}

/** What the client saw, and what passed the link meanwhile. */
type ClientAndLinkObservation = ClientObservation & { readonly link: LinkCount };

function runOf(options: WanRunOptions): VmRun<ClientAndLinkObservation> {
  const { vm, enterClient, countLink } = options;
  const createObserver = (): GuestObserver<ClientAndLinkObservation> => {
    const client = clientObserver(vm, enterClient);
    let start: LinkCount | null = null;
    return {
      before: async () => {
        await client.before();
        start = await countLink();
      },
      after: async () => {
        const end = await countLink();
        const passed = (what: keyof LinkCount): number => end[what] - (start?.[what] ?? 0);
        const link = {
          forwardBytes: passed('forwardBytes'),
          backwardBytes: passed('backwardBytes'),
          forwardPackets: passed('forwardPackets'),
          queueDrops: passed('queueDrops'),
        };
        return { ...(await client.after()), link };
      },
      close: client.close,
    };
  };
  return { ...options, createObserver };
}

function figuresOf(
  migration: VmMigration & ClientAndLinkObservation,
  { hosts: { bytesPerSec = 0 } }: WanRunOptions,
): WanMigration {
  const { totalMs, downtimeMs, longestGapBeforeMs, link } = migration;
  const { forwardBytes } = link;
  return {
    totalMs,
    downtimeMs,
    longestGapBeforeMs,
    wireBytes: forwardBytes + link.backwardBytes,
    forwardBytes,
    linkUse: bytesPerSec === 0 ? 0 : (forwardBytes * 1000) / totalMs / bytesPerSec,
    queueDropShare: link.queueDrops / link.forwardPackets,
  };
}
