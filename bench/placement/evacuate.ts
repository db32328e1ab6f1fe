/**
 * Ten guests leave one host for two others: by a plan, all at once, and one after the other. Three agents are processes on
 * loopback, and each link is held to its rate by its own token bucket. The naive orders use the plan's destinations.
 */
import type { MigrationReceipt } from '../../src/api.ts';
import { type DemoCluster, startDemoCluster } from '../../src/cli/demo/cluster.ts';
import type { Plan, PlannedMove } from '../../src/ports/placement.ts';
import { sum } from '../../src/protocols/placement/schedule/fair-shares.ts';
import { assert } from '../../src/util/assert.ts';
import { accept } from '../../src/util/input/form.ts';
import { whole } from '../../src/util/input/number.ts';
import { formatRate, parseBytes } from '../../src/util/units.ts';
import type { Bench, BenchDocument, BenchRunOptions } from '../document.ts';
import { benchDocument, measureCase, sideResult } from '../harness.ts';
import { cleanedUp } from '../interruption.ts';
import { chosen } from '../settings.ts';
import { atMost, median } from '../statistics.ts';
import { clientOf, ended, found, linked } from './agents.ts';

export const evacuateBench: Bench = {
  name: 'evacuate',
  describe: 'a host emptied by a plan, beside all moves at once and one after the other',
  takesSettings: true,
  run,
};

const MIB = 2 ** 20;
const DESTINATIONS = ['b', 'c'];
const ZERO_SHARE = 0.25;
const DOWNTIME_MS = 300;

async function run({ quick, settings, onProgress }: BenchRunOptions): Promise<BenchDocument> {
  const said = chosen({ rate: '25MiB/s', repetitions: quick ? '1' : '5' }, settings);
  const rate = parseBytes(said.rate);
  const repetitions = accept(whole({ min: 1, max: 100 }), 'repetitions', said.repetitions);
  const guests = quick ? guestsOf(2, MIB, 0) : guestsOf(10, 8 * MIB, rate);
  const filledBytes = sum(guests.map(({ memoryBytes }) => memoryBytes)) * (1 - ZERO_SHARE);
  const bound = filledBytes / (DESTINATIONS.length * rate);
  const cluster = await startDemoCluster({
    settings: {
      group: { electionMs: 1000 },
      link: { mode: 'datacenter', maxBandwidth: rate },
      migrations: { concurrent: 2 * guests.length },
    },
  });
  return cleanedUp(cluster.stop, async () => {
    await linked(cluster);
    for (const [at, guest] of guests.entries()) {
      await clientOf(cluster, 'a').startGuest('memory', `vm${at}`, guest);
    }
    const runs = new Evacuations(cluster);
    const makespan = await measureCase({
      case: `${guests.length} guests over two links of ${formatRate(rate)}: makespan`,
      unit: 's',
      higherIsBetter: false,
      ours: { name: 'plan', run: () => runs.byPlan() },
      peers: [
        { name: 'all at once', run: () => runs.allAtOnce() },
        { name: 'one after the other', run: () => runs.oneByOne() },
      ],
      // The guests of a quick run fit into the burst of a bucket.
      floor: quick
        ? null
        : { name: 'memory that is not zero, once, over both links', value: bound },
      repetitions,
      warmups: repetitions > 1 ? 1 : 0,
      targets: (ours, peers) => [
        atMost('ratio to the lower bound', 1.3, ours.median / bound),
        ...peers.map(({ name, ratio }) => atMost(`ratio to ${name}`, 1, ratio.median)),
        atMost('longest downtime, ms', DOWNTIME_MS, Math.max(...runs.downtimesMs)),
      ],
      onProgress,
    });
    const errors = Object.entries(runs.errors).filter(([, samples]) => samples.length > 0);
    const estimates = errors.map(([which, samples]) => ({
      ...sideResult(`error of the estimated duration, ${which} moves of a VM`, '%', false, samples),
      targets: [atMost('median error, %', 15, median(samples))],
    }));
    return benchDocument('evacuate', [makespan, ...estimates]);
  });
}

/** Three write patterns in turn: idle, all over the memory, and fast within a small hot set. */
function guestsOf(count: number, stepBytes: number, rate: number) {
  const patterns = [
    { dirtyBytesPerSec: 0 },
    { dirtyBytesPerSec: Math.round(rate * 0.15) },
    { dirtyBytesPerSec: Math.round(rate * 0.5), workingSetBytes: MIB },
  ];
  return Array.from({ length: count }, (_, at) => {
    return { memoryBytes: (6 + at) * stepBytes, zeroShare: ZERO_SHARE, ...patterns[at % 3] };
  });
}

/** Each run resolves with its seconds, after the guests were checked and brought back. */
class Evacuations {
  readonly downtimesMs: number[] = [];
  /** In percent. Nothing is known of a VM before its first move. */
  readonly errors = { first: [] as number[], later: [] as number[] };
  readonly #cluster: DemoCluster;
  #moves: readonly PlannedMove[] = [];

  constructor(cluster: DemoCluster) {
    this.#cluster = cluster;
  }

  async byPlan(): Promise<number> {
    const source = clientOf(this.#cluster, 'a');
    const plan = await source.proposePlan({ type: 'evacuate', subject: 'a' });
    assert(plan.stays.length === 0, 'every guest has a destination');
    this.#moves = plan.moves;
    const seconds = await this.#timed(async () => {
      await source.runPlan(plan.id);
      const { moves } = await ended(source, plan.id);
      for (const { vm, state, problem } of moves)
        assert(state === 'moved', `${vm}: ${problem?.message}`);
    });
    await this.#compare(plan);
    return seconds;
  }

  allAtOnce(): Promise<number> {
    return this.#timed(() => Promise.all(this.#moves.map((move) => this.#inTurn([move]))));
  }

  oneByOne(): Promise<number> {
    return this.#timed(() => this.#inTurn(this.#moves));
  }

  async #timed(evacuate: () => Promise<unknown>): Promise<number> {
    const begunMs = performance.now();
    await evacuate();
    const seconds = (performance.now() - begunMs) / 1000;
    const back = this.#moves.map((move) => ({ ...move, from: move.to, to: move.from }));
    await Promise.all(
      DESTINATIONS.map((host) => this.#inTurn(back.filter(({ from }) => from === host))),
    );
    await found('guests whose accounts add up', async () => {
      const guests = await clientOf(this.#cluster, 'a').guests();
      const sound = guests.filter(
        ({ workload, state }) => state === 'running' && workload?.invariantHeld,
      );
      return sound.length === back.length;
    });
    return seconds;
  }

  async #inTurn(moves: readonly PlannedMove[]): Promise<void> {
    for (const { vm, from, to } of moves) {
      verified(await clientOf(this.#cluster, from).migrate(vm, { to }, () => {}));
    }
  }

  async #compare({ moves }: Plan): Promise<void> {
    const migrations = await clientOf(this.#cluster, 'a').migrations();
    const errors = this.errors.first.length === 0 ? this.errors.first : this.errors.later;
    for (const { vm, estimate } of moves) {
      const status = migrations.findLast(({ guest, side }) => guest === vm && side === 'source');
      const { totalMs, stoppedMs } = verified(status?.receipt);
      // A move without an estimate counts as wholly wrong.
      const estimatedMs = Math.max(0, (estimate?.endMs ?? 0) - (estimate?.startMs ?? 0));
      errors.push(Math.abs(estimatedMs / totalMs - 1) * 100);
      this.downtimesMs.push(stoppedMs);
    }
  }
}

function verified(receipt: MigrationReceipt | null | undefined): MigrationReceipt {
  assert(receipt?.verified === true, 'the memory arrived as it left');
  return receipt;
}
