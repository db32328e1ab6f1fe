/**
 * Times `virsh migrate --live --copy-storage-all` through two relays, alternating with the same
 * command without them.
 */
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { formatBytes, parseBytes } from '../../src/util/units.ts';
import type { Bench, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument, sideResult } from '../harness.ts';
import { resolveSettings } from '../settings.ts';
import { atLeast, atMost, pairwise } from '../statistics.ts';
import {
  type GuestPlan,
  type MigrationResult,
  type MigrationRoute,
  type RelayLab,
  VM,
  withRelayLab,
} from './relay-lab.ts';

/**
 * The `patience` setting is the number of seconds after which the busy VM's migration is aborted.
 */
const FULL = {
  cases: 'wan,busy,loopback',
  memory: '1GiB',
  disk: '4GiB',
  used: '1536MiB',
  runs: '3',
  patience: '600',
};
const QUICK = {
  ...FULL,
  cases: 'loopback',
  memory: '128MiB',
  disk: '128MiB',
  used: '48MiB',
  runs: '1',
  patience: '60',
};

const CASES = {
  wan: { link: 'wan', writesPerSec: 5, timeRatio: 0.5 },
  busy: { link: 'wan', writesPerSec: 200, timeRatio: null },
  loopback: { link: 'loopback', writesPerSec: 5, timeRatio: 1.1 },
} as const;
type Case = (typeof CASES)[keyof typeof CASES];

/** The share of the used disk in which the guest writes. */
const WORK_SHARE = 1 / 6;
const MIB = 2 ** 20;

interface Turns {
  readonly peer: string;
  readonly relay: MigrationResult[];
  readonly direct: MigrationResult[];
}

export const libvirtBench: Bench = {
  name: 'libvirt',
  describe: 'virsh migrate of a VM with its disk, through two relays and without them (needs root)',
  takesSettings: true,
  async run({ quick, settings, onProgress }) {
    const asked = resolveSettings(quick ? QUICK : FULL, settings);
    const [runs, timeoutMs] = [Number(asked.runs), Number(asked.patience) * 1000];
    const [diskBytes, usedBytes] = [parseBytes(asked.disk), parseBytes(asked.used)];
    if (!(runs >= 1 && timeoutMs > 0 && usedBytes > 0 && usedBytes <= diskBytes)) {
      throw new DwcpError(
        'ERR_DWCP_USAGE',
        'runs, patience and used must be above 0, and used within disk',
      );
    }
    const workBytes = Math.ceil((usedBytes * WORK_SHARE) / MIB) * MIB;
    const results: BenchResult[] = [];
    for (const each of asked.cases.split(',').map(caseOf)) {
      const { link, writesPerSec, timeRatio } = each;
      const guest: GuestPlan = {
        memoryBytes: parseBytes(asked.memory),
        diskBytes,
        usedBytes,
        workBytes,
        writesPerSec,
      };
      const name = `${link} memory=${asked.memory} disk=${asked.disk} used=${asked.used} writes=${writesPerSec}/s`;
      const turns = await withRelayLab(link, guest, (lab) =>
        takeTurns(lab, runs, timeRatio === null ? timeoutMs : null, (line) =>
          onProgress(`${name}: ${line}`),
        ),
      );
      results.push(
        ...(timeRatio === null
          ? completionResults(name, turns, asked.patience)
          : comparisonResults(name, turns, each)),
      );
    }
    return benchDocument('libvirt', results);
  },
};

function caseOf(name: string): Case {
  if (Object.hasOwn(CASES, name)) return CASES[name as keyof typeof CASES];
  throw new DwcpError('ERR_DWCP_USAGE', `this benchmark has no case "${name}"`, {
    hint: `It has: ${FULL.cases}.`,
  });
}

async function takeTurns(
  lab: RelayLab,
  runs: number,
  timeoutMs: number | null,
  report: BenchRunOptions['onProgress'],
): Promise<Turns> {
  const congestion = await lab.source.host.run('cat', '/proc/sys/net/ipv4/tcp_congestion_control');
  const peer = `libvirt ${await lab.source.host.virsh('--version')} alone, ${congestion}`;
  const turns: Turns = { peer, relay: [], direct: [] };
  for (let run = 1; run <= runs; run += 1) {
    await lab.startRelays();
    for (const way of ['relay', 'direct'] as const) {
      await lab.restoreHoles();
      const migration = await migrateWithTimeout(lab, way === 'relay' ? 'sockets' : way, timeoutMs);
      const end =
        migration.error === null ? `downtime ${Math.round(migration.downtimeMs)} ms` : 'given up';
      report(
        `${way} run ${run}: ${Math.round(migration.totalMs)} ms, ${formatBytes(migration.linkBytes)}, ${end}`,
      );
      turns[way].push(migration);
    }
  }
  return turns;
}

async function migrateWithTimeout(
  lab: RelayLab,
  way: MigrationRoute,
  timeoutMs: number | null,
): Promise<MigrationResult> {
  const { source } = lab;
  let isGivenUp = false;
  const giveUp = (): void => {
    isGivenUp = true;
    // Ignore failure: the migration may have just finished.
    source.host.virsh('domjobabort', VM).catch(() => {});
  };
  const timer = timeoutMs === null ? undefined : setTimeout(giveUp, timeoutMs);
  const migration = await lab.migrate(way).finally(() => clearTimeout(timer));
  assert(migration.error === null || isGivenUp, `a move failed: ${migration.error}`);
  return migration;
}

function comparisonResults(name: string, turns: Turns, { link, timeRatio }: Case): BenchResult[] {
  const figure = (
    what: string,
    unit: string,
    key: Exclude<keyof MigrationResult, 'error'>,
    target: number | null,
  ): BenchResult => {
    const ours = turns.relay.map((migration) => migration[key]);
    const peer = pairwise(
      turns.peer,
      ours,
      turns.direct.map((migration) => migration[key]),
    );
    const targets =
      target === null ? [] : [atMost('ratio to libvirt alone', target, peer.ratio.median)];
    return { ...sideResult(`${name}: ${what}`, unit, false, ours, [peer]), targets };
  };
  return [
    figure('total time', 'ms', 'totalMs', timeRatio),
    figure('downtime', 'ms', 'downtimeMs', link === 'wan' ? 1 : null),
    ...(link === 'wan' ? [figure('on the link', 'bytes', 'linkBytes', null)] : []),
  ];
}

function completionResults(name: string, turns: Turns, seconds: string): BenchResult[] {
  const finished = (migrations: readonly MigrationResult[]): number =>
    migrations.filter(({ error }) => error === null).length;
  const times = (migrations: readonly MigrationResult[]): number[] =>
    migrations.map(({ totalMs }) => totalMs);
  const { relay, direct } = turns;
  const peer = pairwise(
    `${turns.peer}: ${finished(direct)} of ${direct.length} finished`,
    times(relay),
    times(direct),
  );
  const result = sideResult(
    `${name}: time until done, or given up after ${seconds} s`,
    'ms',
    false,
    times(relay),
    [peer],
  );
  return [{ ...result, targets: [atLeast('moves that finish', relay.length, finished(relay))] }];
}
