import { prepareLinuxVm } from '../../src/lab/linux-guest.ts';
import { PROFILES, type WanProfile } from '../../src/lab/wan/profiles.ts';
import { type Wan, withWan } from '../../src/lab/wan/wan.ts';
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { formatBytes, parseBytes } from '../../src/util/units.ts';
import type {
  Bench,
  BenchDocument,
  BenchResult,
  BenchRunOptions,
  PeerResult,
  Target,
} from '../document.ts';
import { benchDocument, formatFigure, sideResult } from '../harness.ts';
import { runLabProcess } from '../migration/lab-process.ts';
import { withVmDirectory } from '../migration/vm-directory.ts';
import { resolveSettings } from '../settings.ts';
import { atMost, pairwise, summarize } from '../statistics.ts';
import { type GuestLan, withGuestLan } from './guest-lan.ts';
import type { WanLabPlan, WanLabReport } from './migration-lab.ts';
import type { AgentsArm, CachedContent, LinkCount, WanArm, WanMigration } from './migration-run.ts';

const ALL_ARMS = 'ours,stream,v1,plain,xbzrle,multifd-zstd,image,visit';

const DEFAULTS = {
  quick: {
    size: '160MiB',
    repetitions: '1',
    arms: 'ours,plain,multifd-zstd',
    profile: 'wan',
    operations: '100',
    writes: '0.2',
    downtime: '300ms',
    channels: '4',
    level: '3',
  },
  whole: {
    size: '1GiB',
    repetitions: '5',
    arms: ALL_ARMS,
    profile: 'wan',
    operations: '200',
    writes: '0.25',
    downtime: '300ms',
    channels: '4',
    level: '3',
  },
} as const;

type Settings = Readonly<Record<keyof typeof DEFAULTS.whole, string>>;

interface Contender {
  readonly name: string;
  readonly arm: WanArm;
  /** The target for dwcp's time and wire bytes, as a ratio to this contender's, with a cold destination. */
  readonly ratioMax: number | null;
}

const XBZRLE_CACHE_SHARE = 0.25;
const GIB = 2 ** 30;
const MEMORY_BYTES_MIN = 160 * 2 ** 20;
const WARM_MAX = 0.5;
const VISIT_MAX = 0.3;
const TWO_GIB_WITHIN_SEC = 90;
const MBIT = 1e6;

export const wanMigrationBench: Bench = {
  name: 'wan-migration',
  describe: "a Linux guest with a key-value server under load over a WAN: ours, QEMU's own ways",
  takesSettings: true,
  run: runWanMigration,
};

async function runWanMigration(options: BenchRunOptions): Promise<BenchDocument> {
  const settings: Settings = resolveSettings(
    DEFAULTS[options.quick ? 'quick' : 'whole'],
    options.settings,
  );
  const contenders = settings.arms.split(',').map((arm) => contenderOf(arm, settings));
  if (!settings.arms.startsWith('ours'))
    throw invalidSettingError('arms', settings.arms, 'ours first');
  // Downloads happen now, because the lab's namespaces have no outside network.
  await prepareLinuxVm('kv', sizeOf(settings), '');
  const caseRuns = await withVmDirectory((directory) =>
    withWan({ profile: profileOf(settings.profile) }, (wan) =>
      withGuestLan(wan, (lan) => runCase({ settings, contenders, directory, wan, lan, options })),
    ),
  );
  return benchDocument('wan-migration', caseResults(caseRuns));
}

function profileOf(name: string): WanProfile {
  if (name in PROFILES) return name as WanProfile;
  throw invalidSettingError('profile', name, Object.keys(PROFILES).join(', '));
}

/** A smaller guest has no room beyond the kernel, the records and the free reserve. */
function sizeOf({ size }: Settings): number {
  const memoryBytes = parseBytes(size);
  if (memoryBytes >= MEMORY_BYTES_MIN) return memoryBytes;
  throw invalidSettingError('size', size, `${formatBytes(MEMORY_BYTES_MIN)} and more`);
}

function contenderOf(name: string, settings: Settings): Contender {
  const channels = Number(settings.channels);
  const level = Number(settings.level);
  switch (name) {
    case 'ours':
      return agents('dwcp, memory not compared');
    case 'stream':
      return agents("dwcp, within QEMU's stream", { dataPath: 'stream' });
    case 'v1':
      return agents('dwcp v1: one stream, zstd level 3, no deltas', { profile: 'v1' });
    case 'image':
      return agents('dwcp, the destination has seen another VM of the image', { seen: 'image' });
    case 'visit':
      return agents('dwcp, the destination has seen this VM', { seen: 'vm' });
    case 'plain':
      return { name: 'QEMU plain', arm: { type: 'qemu', how: 'plain' }, ratioMax: 0.5 };
    case 'xbzrle': {
      const arm = { type: 'qemu', how: 'xbzrle', cacheShare: XBZRLE_CACHE_SHARE } as const;
      return { name: 'QEMU xbzrle, cache of 1/4 of RAM', arm, ratioMax: 0.5 };
    }
    case 'multifd-zstd': {
      const arm = { type: 'qemu', how: 'multifd-zstd', channels, level } as const;
      return { name: `QEMU multifd ${channels}, zstd level ${level}`, arm, ratioMax: 0.85 };
    }
    default:
      throw invalidSettingError('arms', name, `ours (first), and of ${ALL_ARMS}`);
  }
}

function agents(name: string, differences: Partial<AgentsArm> = {}): Contender {
  const usual = { type: 'agents', dataPath: 'direct', profile: 'v3', seen: 'nothing' } as const;
  return { name, arm: { ...usual, ...differences }, ratioMax: null };
}

function invalidSettingError(setting: string, value: string, allowed: string): DwcpError {
  return new DwcpError('ERR_DWCP_USAGE', `${setting} cannot be "${value}"`, {
    hint: `Allowed: ${allowed}.`,
  });
}

interface CaseOptions {
  readonly settings: Settings;
  readonly contenders: readonly Contender[];
  readonly directory: string;
  readonly wan: Wan;
  readonly lan: GuestLan;
  readonly options: BenchRunOptions;
}

interface CaseRuns extends CaseOptions {
  readonly name: string;
  readonly nonZeroShare: number;
  /** The moves of each contender. Null marks a failed move. */
  readonly migrations: readonly (WanMigration | null)[][];
}

async function runCase(caseRuns: CaseOptions): Promise<CaseRuns> {
  const { settings, contenders, directory, wan, lan, options } = caseRuns;
  const memoryBytes = sizeOf(settings);
  const name = caseName(caseRuns, memoryBytes);
  const plan: WanLabPlan = {
    directory,
    enterClient: lan.enterClient,
    addressA: wan.addresses.a,
    hosts: {
      addressB: wan.addresses.b,
      enterB: wan.enter.b,
      bytesPerSec: wan.shape.rateBitsPerSec / 8,
    },
    repetitions: Number(settings.repetitions),
    contenders: contenders.map(({ arm }) => arm),
    maxDowntimeMs: Number.parseInt(settings.downtime, 10),
    guest: {
      name: 'vm',
      memoryBytes,
      seed: 1,
      operationsPerSec: Number(settings.operations),
      writeShare: Number(settings.writes),
    },
  };
  const migrations = contenders.map((): (WanMigration | null)[] => []);
  let nonZeroShare = 0;
  const whole = plan.repetitions * contenders.length;
  const script = new URL('./migration-lab.js', import.meta.url);
  const lab = { script, enter: wan.enter.a, plan, detached: true };
  await runLabProcess<WanLabReport>(lab, (report, reply) => {
    const who = 'contender' in report ? (contenders[report.contender]?.name ?? '') : '';
    if (report.type === 'count') {
      void countLink(wan).then(reply);
    } else if (report.type === 'saved') {
      nonZeroShare = report.nonZeroShare;
      options.onProgress(
        `${name}: saved, ${formatFigure(100 * nonZeroShare)} % of its pages not zero ` +
          `(${formatBytes(report.fileBytes)} of files, ${formatBytes(report.valueBytes)} of values)`,
      );
    } else if (report.type === 'share') {
      const done = migrations.flat().length;
      options.onShare?.(`move ${done + 1} of ${whole}: ${who}`, report.share);
    } else if (report.type === 'moved') {
      assertWithinLinkRate(who, report.migration, wan);
      migrations[report.contender]?.push(report.migration);
      options.onProgress(`${name}: ${who}: ${describeMigration(report.migration)}`);
    } else if (report.type === 'failed') {
      migrations[report.contender]?.push(null);
      options.onProgress(`${name}: ${who}: failed: ${report.error}`);
    }
  });
  return { ...caseRuns, name, nonZeroShare, migrations };
}

function caseName({ settings, wan }: CaseOptions, memoryBytes: number): string {
  const { shape } = wan;
  const link = `${shape.rateBitsPerSec / MBIT} Mbit/s, ${shape.roundTripMs} ms, ${shape.lossPercent} %`;
  const load = `${settings.operations} operations/s, ${100 * Number(settings.writes)} % writes`;
  return `key-value guest ${formatBytes(memoryBytes)}, ${load}, ${settings.profile} (${link})`;
}

function describeMigration(migration: WanMigration): string {
  return (
    `total ${formatFigure(migration.totalMs / 1000)} s, downtime ${formatFigure(migration.downtimeMs)} ms ` +
    `(longest gap before ${formatFigure(migration.longestGapBeforeMs)} ms), ` +
    `${formatBytes(migration.wireBytes)} over the link (${formatFigure(100 * migration.linkUse)} % of it used), ` +
    `${formatFigure(100 * migration.queueDropShare)} % of packets too many for its queue`
  );
}

/** A move faster than the link's rate allows is a measurement error. */
function assertWithinLinkRate(who: string, migration: WanMigration, { shape }: Wan): void {
  const queuedBytes = shape.queueBytes;
  const floorMs = ((migration.forwardBytes - queuedBytes) * 8000) / shape.rateBitsPerSec;
  assert(
    migration.totalMs >= floorMs,
    `${who}: ${migration.totalMs} ms, but the link needs ${floorMs} ms`,
  );
}

async function countLink(wan: Wan): Promise<LinkCount> {
  const { ab, ba } = await wan.stats();
  return {
    forwardBytes: ab.deliveredBytes,
    backwardBytes: ba.deliveredBytes,
    forwardPackets: ab.packets,
    queueDrops: ab.queueDrops,
  };
}

// ---- the document -------------------------------------------------------------------------------

type Figure = 'totalMs' | 'wireBytes' | 'downtimeMs' | 'longestGapBeforeMs' | 'linkUse';

function caseResults(caseRuns: CaseRuns): BenchResult[] {
  const { contenders, migrations, name, settings } = caseRuns;
  const rounds = Math.max(...migrations.map((of) => of.length));
  const whole = Array.from({ length: rounds }, (_, round) => round).filter((round) =>
    migrations.every((of) => (of[round] ?? null) !== null),
  );
  if (whole.length === 0) {
    throw new DwcpError('ERR_DWCP_GUEST_FAILED', `${name}: no round was finished by all`);
  }
  const samples = (index: number, figure: Figure): number[] =>
    whole.map((round) => migrations[index]?.[round]?.[figure] ?? 0);
  const result = (what: string, unit: string, figure: Figure): BenchResult => ({
    case: `${name}: ${what}`,
    unit,
    higherIsBetter: false,
    targets: [],
    floor: null,
    ours: summarize(samples(0, figure)),
    peers: contenders.flatMap((peer, index) =>
      index === 0 ? [] : [pairwise(peer.name, samples(0, figure), samples(index, figure))],
    ),
  });
  const judged = (of: BenchResult): BenchResult => ({ ...of, targets: ratioTargets(of, caseRuns) });
  const total = judged(result('total', 'ms', 'totalMs'));
  const isTwoGib = parseBytes(settings.size) === 2 * GIB;
  const inTime = isTwoGib
    ? [atMost('seconds for 2 GiB', TWO_GIB_WITHIN_SEC, total.ours.median / 1000)]
    : [];
  return [
    { ...total, targets: [...total.targets, ...inTime] },
    judged(result('bytes over the link', 'bytes', 'wireBytes')),
    result('downtime seen by the client', 'ms', 'downtimeMs'),
    { ...result('part of the link that was used', 'share', 'linkUse'), higherIsBetter: true },
    result('longest gap of the same client before the move', 'ms', 'longestGapBeforeMs'),
    sideResult(`${name}: pages that are not zero`, 'share', true, [caseRuns.nonZeroShare]),
    ...failures(caseRuns),
  ].map((each) => withWarmCacheTargets(each, caseRuns));
}

/** Adds the targets for a warm destination, relative to QEMU's methods or to the first visit. */
function withWarmCacheTargets(result: BenchResult, { contenders, options }: CaseRuns): BenchResult {
  const isTotal = result.case.endsWith(': total');
  const isBytes = result.case.endsWith(': bytes over the link');
  if (options.quick || !(isTotal || isBytes)) return result;
  const of = (seen: CachedContent): PeerResult | undefined => {
    const arm = contenders.find((each) => each.arm.type === 'agents' && each.arm.seen === seen);
    return result.peers.find((peer) => peer.name === arm?.name);
  };
  const image = of('image');
  const visit = of('vm');
  const ofImage = (image === undefined ? [] : contenders).flatMap(({ arm, name }) => {
    const peer = result.peers.find((each) => each.name === name);
    if (arm.type !== 'qemu' || peer === undefined || image === undefined) return [];
    return [atMost(`warm image, ratio to ${name}`, WARM_MAX, image.median / peer.median)];
  });
  const ofVisit =
    visit === undefined || !isBytes
      ? []
      : [atMost('second visit, ratio to the first', VISIT_MAX, visit.median / result.ours.median)];
  return { ...result, targets: [...result.targets, ...ofImage, ...ofVisit] };
}

function ratioTargets({ peers }: BenchResult, { contenders, options }: CaseRuns): Target[] {
  if (options.quick) return [];
  return contenders.flatMap(({ name, ratioMax }) => {
    const peer = peers.find((each) => each.name === name);
    if (peer === undefined || ratioMax === null) return [];
    return [atMost(`ratio to ${name}`, ratioMax, peer.ratio.median)];
  });
}

/** Failed moves are reported for every contender. */
function failures({ name, contenders, migrations }: CaseRuns): BenchResult[] {
  return contenders.flatMap((contender, index) => {
    const failed = (migrations[index] ?? []).filter((migration) => migration === null).length;
    if (failed === 0) return [];
    return [sideResult(`${name}: ${contender.name}: failed moves`, 'moves', false, [failed])];
  });
}
