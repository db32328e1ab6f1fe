/** The case `server` as a libvirt domain on stock hosts and beside `virsh migrate`. */
import { copyFileSync, existsSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { assert } from '../../src/util/assert.ts';
import { formatBytes } from '../../src/util/units.ts';
import type { BenchResult } from '../document.ts';
import { sideResult } from '../harness.ts';
import { serialFile, serialPath } from '../libvirt/cluster/domains.ts';
import { SHARED } from '../libvirt/cluster/host.ts';
import { type LibvirtCluster, withLibvirtCluster } from '../libvirt/cluster/lab.ts';
import { shapeOf } from '../migration/namespaces.ts';
import { pairwise } from '../statistics.ts';
import {
  DOMAIN_CASE,
  SERVER,
  SERVER_BYTES,
  SERVER_RATIO_MAX,
  SLOW_LINK,
  STORAGE,
} from './cases.ts';
import { cachedGuest } from './guest-cache.ts';
import { targetsAgainstPeers } from './results.ts';
import {
  copyToStorage,
  SERVER_COMMAND_LINE,
  type ServerFiles,
  ServerWatch,
  serverObserver,
} from './server.ts';
import { withPoolGrowthPaused, withWarmMemory } from './warm-memory.ts';

interface MigrationResult {
  /** Until the guest's first output at the destination. */
  readonly runningMs: number;
  readonly wholeMs: number;
  readonly downtimeMs: number;
  readonly wireBytes: number;
}

interface Round {
  readonly ours: MigrationResult;
  readonly peer: MigrationResult | null;
}

const NAME = 'server';
const PEER = 'virsh migrate --live';
const LISTEN_MS = 5;
const POOL = `/dev/shm/dwcp-headline-${process.pid}`;
/** Both copies of the VM, and the page cache that restoring it fills. */
const POOL_BYTES = 4 * SERVER_BYTES;
const shared = (ending: string): string => join(SHARED, `${NAME}.${ending}`);

export async function domainResult(
  files: ServerFiles,
  roundCount: number,
  hasPeer: boolean,
  report: (line: string) => void,
): Promise<BenchResult> {
  const rounds: Round[] = [];
  for (let round = 1; round <= roundCount; round += 1) {
    const reportRound = (line: string): void => report(`round ${round} of ${roundCount}: ${line}`);
    rounds.push(await measureRound(files, hasPeer, reportRound));
  }
  return comparisonResult(rounds);
}

/** Each round has new hosts, so that each of dwcp's migrations is their first. */
function measureRound(
  files: ServerFiles,
  hasPeer: boolean,
  report: (line: string) => void,
): Promise<Round> {
  return withLibvirtCluster({ hosts: ['a', 'b'], dwcp: 'checkout', onDisk: true }, async (lab) => {
    for (const host of lab.hosts) await host.run('tc', ...shapeOf('eth0', SLOW_LINK.bitsPerSec));
    const saved = await savedDomain(lab, files, report);
    const measure = async (
      side: string,
      migrate: typeof prepareDwcpMigration,
    ): Promise<MigrationResult> => {
      const migration = await withWarmMemory(POOL, POOL_BYTES, () => timed(lab, saved, migrate));
      const [ms, downtimeMs] = [migration.runningMs, migration.downtimeMs].map(Math.round);
      const sent = formatBytes(migration.wireBytes);
      report(`${DOMAIN_CASE}, ${side}: ${ms} ms, downtime ${downtimeMs} ms, ${sent} sent`);
      return migration;
    };
    // virsh goes first, because it may not migrate a domain that dwcp manages.
    const peer = hasPeer ? await measure(PEER, prepareVirshMigration) : null;
    return { peer, ours: await measure('dwcp', prepareDwcpMigration) };
  });
}

async function savedDomain(
  lab: LibvirtCluster,
  files: ServerFiles,
  report: (line: string) => void,
): Promise<string> {
  const a = lab.host('a');
  // These are copies, because libvirt changes their owner.
  for (const file of ['kernel', 'initrd'] as const) copyFileSync(files[file], shared(file));
  a.write(shared('xml'), domainXml());
  const ingredients = [files, domainXml().replaceAll(SHARED, ''), await a.virsh('version')];
  return await cachedGuest('server-domain', ingredients, async (draft) => {
    report('booting the Debian server as a libvirt domain (once)');
    await copyToStorage(files.disk, shared('raw'));
    const watch = serverWatchOf(lab);
    try {
      await a.virsh('create', shared('xml'));
      await watch.boots();
    } finally {
      watch.close();
    }
    await a.virsh('save', NAME, shared('state'));
    for (const file of ['state', 'raw']) await copyToStorage(shared(file), join(draft, file));
  });
}

function domainXml(): string {
  return `<domain type='qemu'>
  <name>${NAME}</name>
  <uuid>6d1f0c0e-5b0a-4c56-9d3e-7a41c2f08e11</uuid>
  <memory unit='bytes'>${SERVER_BYTES}</memory>
  <os>
    <type arch='x86_64' machine='q35'>hvm</type>
    <kernel>${shared('kernel')}</kernel>
    <initrd>${shared('initrd')}</initrd>
    <cmdline>${SERVER_COMMAND_LINE}</cmdline>
  </os>
  <features><acpi/></features>
  <devices>
    <controller type='usb' model='none'/>
    <memballoon model='none'/>
    <serial type='file'><source path='${serialPath(NAME)}' append='on'/></serial>
    <disk type='file' device='disk'>
      <driver name='qemu' type='raw' cache='none'/>
      <source file='${shared('raw')}'/>
      <target dev='vda' bus='virtio'/>
    </disk>
  </devices>
</domain>
`;
}

function serverWatchOf({ hosts }: LibvirtCluster): ServerWatch {
  return new ServerWatch([], () => hosts.map((host) => serialFile(host, NAME)).filter(existsSync));
}

/** Restores the domain on host a, with a fresh disk. `prepare` returns the migration to time. */
async function timed(
  lab: LibvirtCluster,
  saved: string,
  prepare: typeof prepareDwcpMigration,
): Promise<MigrationResult> {
  const [a, b] = [lab.host('a'), lab.host('b')];
  for (const host of lab.hosts) rmSync(serialFile(host, NAME), { force: true });
  for (const file of ['state', 'raw']) await copyToStorage(join(saved, file), shared(file));
  await a.virsh('define', shared('xml'));
  await a.virsh('restore', shared('state'), '--xml', shared('xml'));
  const migrate = await prepare(lab);
  const observer = withPoolGrowthPaused(serverObserver(serverWatchOf(lab)));
  const sentBytes = async () =>
    Number(await a.run('cat', '/sys/class/net/eth0/statistics/tx_bytes'));
  let firstOutputAtMs = Number.NaN;
  const listening = setInterval(() => {
    const outputBytes = statSync(serialFile(b, NAME), { throwIfNoEntry: false })?.size;
    if (outputBytes && Number.isNaN(firstOutputAtMs)) firstOutputAtMs = performance.now();
  }, LISTEN_MS);
  try {
    await observer.before();
    const bytesBefore = await sentBytes();
    const startedAtMs = performance.now();
    await migrate();
    const wholeMs = performance.now() - startedAtMs;
    const wireBytes = (await sentBytes()) - bytesBefore;
    const { downtimeMs, fault } = await observer.after();
    assert(fault === null, `the guest is what it was: ${fault}`);
    await b.virsh('destroy', NAME);
    return { runningMs: firstOutputAtMs - startedAtMs, wholeMs, downtimeMs, wireBytes };
  } finally {
    clearInterval(listening);
    observer.close();
  }
}

async function prepareDwcpMigration(lab: LibvirtCluster): Promise<() => Promise<unknown>> {
  await lab.client('a').adoptDomain({ name: NAME, sharedDisks: [shared('raw')] });
  return async () => {
    const receipt = await lab.client('a').migrate(NAME, { to: 'b' }, () => {});
    assert(receipt.verified === true, `the memory is verified: ${receipt.unverifiedReason}`);
  };
}

/** Leaves no definition at the destination, so that dwcp finds the hosts as they were. */
async function prepareVirshMigration(lab: LibvirtCluster): Promise<() => Promise<unknown>> {
  const { address, uri } = lab.host('b');
  const addresses = ['--migrateuri', `tcp://${address}`, '--listen-address', address];
  return () => lab.host('a').virsh('migrate', '--live', ...addresses, NAME, uri);
}

function comparisonResult(rounds: readonly Round[]): BenchResult {
  const figure = (what: string, unit: string, key: keyof MigrationResult): BenchResult => {
    const samples = rounds.map(({ ours }) => ours[key]);
    const peerSamples = rounds.flatMap(({ peer }) => peer?.[key] ?? []);
    const peers = peerSamples.length === 0 ? [] : [pairwise(PEER, samples, peerSamples)];
    return sideResult(`${DOMAIN_CASE}: ${what}`, unit, false, samples, peers);
  };
  const work = `${SERVER}, ${STORAGE}, 250 Mbit/s, a libvirt domain, default settings, first migration`;
  const total = figure(work, 'ms', 'runningMs');
  const downtime = figure('downtime', 'ms', 'downtimeMs');
  const targets = targetsAgainstPeers(total, downtime, [SERVER_RATIO_MAX]);
  const details = [
    downtime,
    figure("time until the source has ended, with dwcp's comparison", 'ms', 'wholeMs'),
    figure('sent', 'bytes', 'wireBytes'),
  ];
  return { ...total, targets, details };
}
