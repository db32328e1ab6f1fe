/**
 * Migrates a Linux VM with a local disk over a WAN. The disk holds files from this machine, some of
 * which are in the guest's page cache. The guest writes and checks scattered blocks. dwcp's figures
 * include verifying every page; QEMU verifies nothing.
 */
import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { withCleanUp } from '../../src/lab/interruption.ts';
import { prepareLinuxVm } from '../../src/lab/linux-guest.ts';
import { PROFILES, type WanProfile } from '../../src/lab/wan/profiles.ts';
import { withWan } from '../../src/lab/wan/wan.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { integerInRange, keyword } from '../../src/util/input/number.ts';
import { validateInput } from '../../src/util/input/validator.ts';
import { formatBytes, parseBytes } from '../../src/util/units.ts';
import type { Bench, BenchDocument, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument, formatFigure, sideResult } from '../harness.ts';
import { writeImage } from '../libvirt/image.ts';
import { resolveSettings } from '../settings.ts';
import { atMost, median, pairwise } from '../statistics.ts';
import { type Arm, type DiskMigration, type DiskPlan, MAX_DOWNTIME_MS } from './guest.ts';

const COMMON = { hot: '256KiB', peers: 'libvirt,tuned', storage: 'local' };
const DEFAULTS = {
  quick: {
    ...COMMON,
    profile: 'metro',
    size: '160MiB',
    disk: '128MiB',
    used: '32MiB',
    cached: '16MiB',
    writes: '50',
    repetitions: '1',
  },
  whole: {
    ...COMMON,
    profile: 'wan',
    size: '1GiB',
    disk: '4GiB',
    used: '1536MiB',
    cached: '512MiB',
    // QEMU's mirror job becomes ready only if the guest stops writing for longer than a round trip.
    writes: '5',
    repetitions: '5',
  },
};
type Settings = typeof DEFAULTS.whole;

const PEERS = {
  libvirt: { name: "QEMU's mirror as libvirt's --copy-storage-all sets it", ratioMax: 0.6 },
  tuned: {
    name: "QEMU's mirror with granularity 4096 and discard, multifd 4 with zstd 3",
    ratioMax: 0.8,
  },
};
type Peer = keyof typeof PEERS;
/** With `storage=shared` both hosts have the disk, and only memory moves. */
const PEERS_WITHOUT_MIRROR: typeof PEERS = {
  libvirt: { name: "QEMU's plain migration", ratioMax: 0.6 },
  tuned: { name: 'QEMU multifd 4 with zstd 3', ratioMax: 0.6 },
};
/** The migrations of each repetition, by contender. */
type Runs = ReadonlyMap<Arm, (readonly DiskMigration[])[]>;

const BACK_RATIO_MAX = 0.1;
const BLOCK_BYTES = 4096;
/** The share of guest memory with random bytes, which no encoding can save. */
const RANDOM_PERCENT = 5;
const run = promisify(execFile);

export const diskMigrationBench: Bench = {
  name: 'disk-migration',
  describe: "a Linux guest with a local disk over a WAN, and back: ours, QEMU's mirror",
  takesSettings: true,
  run: runDiskMigration,
};

async function runDiskMigration(options: BenchRunOptions): Promise<BenchDocument> {
  const settings = resolveSettings(DEFAULTS[options.quick ? 'quick' : 'whole'], options.settings);
  const { size, disk, used, cached, writes, profile } = settings;
  const storage = validateInput(keyword(['local', 'shared']), 'storage', settings.storage);
  const known = keyword(Object.keys(PEERS) as Peer[]);
  const peers = settings.peers
    .split(',')
    .filter(Boolean)
    .map((peer) => validateInput(known, 'peers', peer));
  const runs: Runs = new Map(['ours' as const, ...peers].map((arm) => [arm, []]));
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-disk-'));
  const remove = (): void => rmSync(directory, { recursive: true, force: true });
  await withCleanUp(remove, () => runAll(settings, directory, runs, options));
  const name = `guest ${size} with ${cached} cached, ${storage} disk ${disk} with ${used} used, ${writes} writes/s, ${profile}`;
  return benchDocument(
    'disk-migration',
    resultsOf(name, runs, peers, storage === 'shared' ? PEERS_WITHOUT_MIRROR : PEERS),
  );
}

async function runAll(
  settings: Settings,
  root: string,
  runs: Runs,
  { onProgress }: BenchRunOptions,
): Promise<void> {
  const profile = validateInput(
    keyword(Object.keys(PROFILES) as WanProfile[]),
    'profile',
    settings.profile,
  );
  const repetitions = validateInput(
    integerInRange({ min: 1, max: 100 }),
    'repetitions',
    Number(settings.repetitions),
  );
  const writes = validateInput(
    integerInRange({ min: 1, max: 10_000 }),
    'writes',
    Number(settings.writes),
  );
  const [diskBytes, workBytes] = [parseBytes(settings.disk), parseBytes(settings.hot)];
  const usedBytes = validateInput(
    integerInRange({ min: workBytes, max: diskBytes }),
    'used',
    parseBytes(settings.used),
  );
  const workload = [
    `dwcp.fill=${RANDOM_PERCENT} dwcp.dirty=${writes * BLOCK_BYTES} dwcp.disk=${workBytes}`,
    `dwcp.disk-dirty=${writes * BLOCK_BYTES} dwcp.disk-cached=${parseBytes(settings.cached)}`,
    'dwcp.disk-spans=1',
  ];
  const guest = await prepareLinuxVm('disk', parseBytes(settings.size), workload.join(' '));
  const checkMs = (1000 * workBytes) / BLOCK_BYTES / writes;
  const [template, directory] = [join(root, 'template.raw'), join(root, 'run')];
  writeImage(template, { workBytes, usedBytes, diskBytes });
  await withWan({ profile }, async ({ addresses, enter }) => {
    for (let turn = 1; turn <= repetitions; turn += 1) {
      for (const [arm, done] of runs) {
        const image = join(directory, 'disk.raw');
        const migrations = await runOnce(
          {
            arm,
            isShared: settings.storage === 'shared',
            guest,
            directory,
            image,
            checkMs,
            addresses,
            enter,
          },
          template,
        );
        onProgress(`run ${turn}, ${arm}: ${migrations.map(describeMigration).join('; back: ')}`);
        done.push(migrations);
      }
    }
  });
}

/** Processes that a failed run leaves behind are killed when the lab's namespaces are removed. */
async function runOnce(plan: DiskPlan, template: string): Promise<readonly DiskMigration[]> {
  mkdirSync(plan.directory);
  await run('cp', ['--sparse=always', template, plan.image]);
  // Sync now, or the guest's first flush would have to write out the whole copied image.
  await run('sync', [plan.image]);
  const script = fileURLToPath(new URL('./source-host.js', import.meta.url));
  const [first = '', ...rest] = [...plan.enter.a, process.execPath, script, JSON.stringify(plan)];
  const env = { ...process.env, TMPDIR: plan.directory };
  const { stdout } = await run(first, rest, { env }).catch((cause: { stderr?: string }) => {
    const why = /^\w*Error.*/m.exec(cause.stderr ?? '')?.[0] ?? 'its process was ended';
    throw new DwcpError('ERR_DWCP_GUEST_FAILED', `the run "${plan.arm}" failed: ${why}`, { cause });
  });
  rmSync(plan.directory, { recursive: true });
  return JSON.parse(stdout) as readonly DiskMigration[];
}

function describeMigration({ totalMs, wireBytes, downtimeMs, writeGapMs }: DiskMigration): string {
  return `${formatFigure(totalMs / 1000)} s, ${formatBytes(wireBytes)}, downtime ${formatFigure(downtimeMs)} ms, write gap ${formatFigure(writeGapMs)} ms`;
}

function resultsOf(
  name: string,
  runs: Runs,
  peers: readonly Peer[],
  table: typeof PEERS,
): readonly BenchResult[] {
  const samples = (arm: Arm, figure: keyof DiskMigration, migrationIndex = 0): readonly number[] =>
    (runs.get(arm) ?? []).flatMap((migrations) => migrations[migrationIndex]?.[figure] ?? []);
  const paired = (peer: Peer, figure: keyof DiskMigration) =>
    pairwise(table[peer].name, samples('ours', figure), samples(peer, figure));
  const beside = (what: string, unit: string, figure: keyof DiskMigration): BenchResult => {
    const others = peers.map((peer) => paired(peer, figure));
    return sideResult(`${name}: ${what}`, unit, false, samples('ours', figure), others);
  };
  const ratios = (figure: keyof DiskMigration) =>
    peers.map((peer) =>
      atMost(`ratio to ${peer}`, table[peer].ratioMax, paired(peer, figure).ratio.median),
    );
  const downtime = atMost('downtime in ms', MAX_DOWNTIME_MS, median(samples('ours', 'downtimeMs')));
  const back = samples('ours', 'wireBytes', 1);
  const outwardComparison = pairwise('dwcp, the way there', back, samples('ours', 'wireBytes'));
  const targets = [
    atMost('ratio to the way there', BACK_RATIO_MAX, outwardComparison.ratio.median),
  ];
  return [
    { ...beside('total', 'ms', 'totalMs'), targets: ratios('totalMs') },
    { ...beside('on the link', 'bytes', 'wireBytes'), targets: ratios('wireBytes') },
    { ...beside('downtime', 'ms', 'downtimeMs'), targets: [downtime] },
    beside("longest gap between the running guest's writes", 'ms', 'writeGapMs'),
    {
      ...beside("the guest's writes during the move", 'writes/s', 'writesPerSec'),
      higherIsBetter: true,
    },
    {
      ...sideResult(`${name}: on the link, the way back`, 'bytes', false, back, [
        outwardComparison,
      ]),
      targets,
    },
  ];
}
