/** Times dwcp's migration of a libvirt domain, in turns with `virsh migrate --live` of the same domain. */
import { rmSync, statSync } from 'node:fs';
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { formatBytes, parseBytes } from '../../src/util/units.ts';
import type { Bench, BenchResult } from '../document.ts';
import { benchDocument, sideResult } from '../harness.ts';
import { resolveSettings } from '../settings.ts';
import { atMost, median, pairwise } from '../statistics.ts';
import { until } from '../until.ts';
import { type DomainPlan, imageOf, serialFile } from './cluster/domains.ts';
import type { LabHost } from './cluster/host.ts';
import { type LabOptions, type LibvirtCluster, withLibvirtCluster } from './cluster/lab.ts';
import { wanBytes } from './cluster/network.ts';
import { badBlocks, type ImagePlan, writeImage } from './image.ts';

/** `memory` and `runs` belong to the loopback case, `used` and `wanRuns` to the WAN. */
const FULL = { cases: 'loopback,wan', memory: '1GiB', runs: '6', used: '128MiB', wanRuns: '2' };
const QUICK = {
  ...FULL,
  cases: 'loopback',
  memory: '32MiB',
  runs: '1',
  used: '8MiB',
  wanRuns: '1',
};

const LAB: LabOptions = { hosts: ['a', 'b'], dwcp: 'checkout', onDisk: true };
const VM = 'vm1';
const MIB = 2 ** 20;
const EXTRA_DOWNTIME_MS_MAX = 100;
const LISTEN_MS = 5;

interface Case {
  readonly name: string;
  readonly lab: LabOptions;
  readonly domain: DomainPlan;
  readonly image: ImagePlan | null;
  readonly runs: number;
  readonly timeRatioMax: number;
}

interface MigrationResult {
  readonly totalMs: number;
  /** From the guest's last serial output at the source to its first at the destination. */
  readonly downtimeMs: number;
  /** IP packets in both directions; 0 over loopback. */
  readonly linkBytes: number;
}

type Turns = Readonly<Record<'dwcp' | 'virsh', MigrationResult[]>>;

export const libvirtDomainsBench: Bench = {
  name: 'libvirt-domains',
  describe: "dwcp's migration of a libvirt domain, beside virsh migrate (needs root)",
  takesSettings: true,
  async run({ quick, settings, onProgress }) {
    const asked = resolveSettings(quick ? QUICK : FULL, settings);
    const results: BenchResult[] = [];
    for (const each of asked.cases.split(',').map((name) => caseOf(name, asked))) {
      await withLibvirtCluster({ ...LAB, ...each.lab }, async (lab) => {
        const turns = await takeTurns(lab, each, (line) => onProgress(`${each.name}: ${line}`));
        const peer = `virsh migrate --live, libvirt ${await lab.host('a').virsh('--version')}`;
        results.push(...comparisonResults(each, peer, turns));
      });
    }
    return benchDocument('libvirt-domains', results);
  },
};

function caseOf(name: string, asked: typeof FULL): Case {
  const [runs, wanRuns] = [Number(asked.runs), Number(asked.wanRuns)];
  if (!(runs >= 1 && wanRuns >= 1))
    throw new DwcpError('ERR_DWCP_USAGE', 'runs and wanRuns must be at least 1');
  if (name === 'loopback') {
    const workload = { fillPercent: 90, dirtyBytesPerSec: 4 * MIB };
    return {
      name: `loopback shared RAM memory=${asked.memory}`,
      lab: { network: 'loopback', settings: { link: { encryption: 'off' } } },
      domain: { name: VM, memoryBytes: parseBytes(asked.memory), sharedRam: 'file', ...workload },
      image: null,
      runs,
      timeRatioMax: 1,
    };
  }
  if (name === 'wan') {
    const usedBytes = parseBytes(asked.used);
    const image = { diskBytes: 2 * usedBytes, usedBytes, workBytes: MIB };
    return {
      name: `wan local disk used=${asked.used}`,
      lab: { network: 'wan', settings: { libvirt: { sharedRam: false } } },
      domain: { name: VM, system: 'linux', disk: { on: 'local', writesPerSec: 5 } },
      image,
      runs: wanRuns,
      timeRatioMax: 0.6,
    };
  }
  throw new DwcpError('ERR_DWCP_USAGE', `this benchmark has no case "${name}"`, {
    hint: `It has: ${FULL.cases}.`,
  });
}

async function takeTurns(
  lab: LibvirtCluster,
  each: Case,
  report: (line: string) => void,
): Promise<Turns> {
  const turns: Turns = { dwcp: [], virsh: [] };
  let [from, to] = [lab.host('a'), lab.host('b')];
  const image = (host: LabHost): string => host.file(imageOf(each.domain));
  if (each.image !== null) writeImage(image(from), each.image);
  await lab.launch(from.name, each.domain);
  for (let run = 1; run <= each.runs; run += 1) {
    // The order alternates, so that each side migrates in both directions.
    for (const side of run % 2 === 1
      ? (['dwcp', 'virsh'] as const)
      : (['virsh', 'dwcp'] as const)) {
      // No copy of the disk is left at the destination, where it would save dwcp most of the work.
      rmSync(image(to), { force: true });
      if (each.image !== null) await whilePaused(from, () => digHoles(from, each));
      const migration = await (side === 'dwcp' ? migrateWithDwcp : migrateWithVirsh)(
        lab,
        each,
        from,
        to,
      );
      const { totalMs, downtimeMs, linkBytes } = migration;
      report(
        `${side} run ${run}: ${Math.round(totalMs)} ms, downtime ${Math.round(downtimeMs)} ms, ${formatBytes(linkBytes)} over the WAN`,
      );
      turns[side].push(migration);
      const plan = each.image;
      if (plan !== null) {
        const bad = await whilePaused(to, async () => badBlocks(image(from), image(to), plan));
        assert(bad === 0, `${bad} blocks of the disk differ`);
      }
      [from, to] = [to, from];
    }
  }
  assert(lab.repeatedTicks(VM).length === 0, 'the guest never went back in time');
  return turns;
}

/** The domain is managed only for this migration, because the hook refuses virsh's. */
async function migrateWithDwcp(
  lab: LibvirtCluster,
  each: Case,
  from: LabHost,
  to: LabHost,
): Promise<MigrationResult> {
  await lab.client(from.name).adoptDomain({ name: VM });
  const migration = await timed(lab, from, to, async () => {
    const options = { to: to.name, disks: 'copy' } as const;
    const receipt = await lab.client(from.name).migrate(VM, options, () => {});
    const path = each.domain.sharedRam === undefined ? 'stream' : 'direct';
    assert(receipt.memory === path, `the data path is ${receipt.memory}: ${receipt.memoryReason}`);
    assert(receipt.verified === true, `the memory is not verified: ${receipt.unverifiedReason}`);
  });
  await lab.client(to.name).releaseGuest(VM);
  return migration;
}

async function migrateWithVirsh(
  lab: LibvirtCluster,
  each: Case,
  from: LabHost,
  to: LabHost,
): Promise<MigrationResult> {
  const flags = ['--live', '--persistent', '--undefinesource'];
  if (each.image !== null) {
    const path = imageOf(each.domain);
    writeImage(to.file(path), { ...each.image, usedBytes: 0 });
    flags.push('--copy-storage-all');
  }
  const addresses = ['--migrateuri', `tcp://${to.address}`, '--listen-address', to.address];
  return await timed(lab, from, to, () =>
    from.virsh('migrate', ...flags, ...addresses, VM, to.uri),
  );
}

async function timed(
  lab: LibvirtCluster,
  from: LabHost,
  to: LabHost,
  migrate: () => Promise<unknown>,
): Promise<MigrationResult> {
  const serial = (host: LabHost) => statSync(serialFile(host, VM), { throwIfNoEntry: false });
  await lab.countsOn(from.name, VM, 25);
  const sizeBefore = serial(to)?.size ?? 0;
  let firstOutputAtMs = Number.NaN;
  const listening = setInterval(() => {
    const { size = 0, mtimeMs = 0 } = serial(to) ?? {};
    if (size > sizeBefore && Number.isNaN(firstOutputAtMs)) firstOutputAtMs = mtimeMs;
  }, LISTEN_MS);
  try {
    const [bytesBefore, beganMs] = [await wanBytes(lab.network), performance.now()];
    await migrate();
    const totalMs = performance.now() - beganMs;
    await lab.countsOn(to.name, VM);
    await until(
      async () => (await from.virsh('list', '--all', '--name')) === '',
      'the source ends',
    );
    const downtimeMs = firstOutputAtMs - (serial(from)?.mtimeMs ?? Number.NaN);
    return { totalMs, downtimeMs, linkBytes: (await wanBytes(lab.network)) - bytesBefore };
  } finally {
    clearInterval(listening);
  }
}

/** A migration may fill the holes of an image, and the next would have to send them as zeros. */
function digHoles(host: LabHost, each: Case): Promise<unknown> {
  return host.run('fallocate', '--dig-holes', imageOf(each.domain));
}

async function whilePaused<T>(host: LabHost, work: () => Promise<T>): Promise<T> {
  await host.virsh('suspend', VM);
  const result = await work();
  await host.virsh('resume', VM);
  return result;
}

function comparisonResults(each: Case, peer: string, turns: Turns): BenchResult[] {
  const figure = (what: string, unit: string, key: keyof MigrationResult) => {
    const [ours = [], theirs = []] = [turns.dwcp, turns.virsh].map((all) => all.map((m) => m[key]));
    const beside = pairwise(peer, ours, theirs);
    const excess = median(ours.map((value, run) => value - (theirs[run] ?? Number.NaN)));
    const result = sideResult(`${each.name}: ${what}`, unit, false, ours, [beside]);
    return { result, ratio: beside.ratio.median, excess };
  };
  const time = figure('total time', 'ms', 'totalMs');
  const downtime = figure('downtime', 'ms', 'downtimeMs');
  const longer = atMost('ms more than virsh', EXTRA_DOWNTIME_MS_MAX, downtime.excess);
  return [
    { ...time.result, targets: [atMost('ratio to virsh', each.timeRatioMax, time.ratio)] },
    { ...downtime.result, targets: [longer] },
    ...(each.image === null ? [] : [figure('on the link', 'bytes', 'linkBytes').result]),
  ];
}
