/** What the host that runs a plan may order and report, and what a source does with an order. */
import { NO_RULES, type PlanGoal, type PlannedMove } from '../../../src/ports/placement.ts';
import type { Cluster, HostFacts } from '../../../src/protocols/placement/cluster.ts';
import {
  type HeldMigration,
  type OrderedMove,
  Orders,
  type SourceKnowledge,
} from '../../../src/protocols/placement/plans/orders.ts';
import type { MoveReport } from '../../../src/protocols/placement/plans/plan-run.ts';
import { PlanTable, searchPlan } from '../../../src/protocols/placement/plans/plan-table.ts';
import { failed } from '../../../src/util/errors.ts';
import { type CoreRules, failure, GIB, has, OWNER, SELF, type Stage, THIRD } from './stage.ts';

const EVACUATE = { type: 'evacuate', subject: OWNER } as const;
const PROBLEM = { code: 'ERR_DWCP_TIMEOUT', message: 'staged', hint: null };

/** A running plan that takes the VMs from `OWNER` to `SELF`. */
class Evacuation {
  readonly table = new PlanTable();
  cluster: Cluster;
  #nowUs = 0;

  constructor(stage: Stage, goal: Partial<PlanGoal> = {}, vms: readonly string[] = [stage.vm]) {
    this.cluster = stage.clusterOf({ [OWNER]: vms, [SELF]: [] });
    const steps = vms.map((vm) => ({ vm, from: OWNER, to: SELF, memoryBytes: GIB }));
    this.table.propose('plan', { ...EVACUATE, ...goal }, { steps, stays: [], isOptimal: true }, 0);
    stage.expect(this.table.run('plan', 'ada', this.cluster, 0).ok, 'a plan does not begin');
  }

  get move(): PlannedMove {
    return this.table.list()[0]?.moves[0] as PlannedMove;
  }

  change(host: string, facts: Partial<HostFacts> | null): void {
    const hosts = this.cluster.hosts.flatMap((each) => {
      return each.name !== host ? each : facts === null ? [] : { ...each, ...facts };
    });
    this.cluster = { ...this.cluster, hosts };
  }

  ordersAfter(seconds: number): readonly OrderedMove[] {
    this.#nowUs += seconds * 1_000_000;
    return this.table.beat(this.#nowUs, this.cluster).map(({ move }) => move);
  }

  report(report: MoveReport, from: string = OWNER, retries: number = this.move.retries ?? 0): void {
    this.table.report(from, { planId: 'plan', vm: this.move.vm, retries }, report);
  }
}

function sourceOn(stage: Stage, known: Partial<SourceKnowledge> = {}) {
  const { vm, log } = stage;
  const orders = new Orders({
    self: OWNER,
    trustsPeers: () => true,
    entry: (name) => log.get(name),
    guest: () => ({ migrationId: null }),
    held: () => undefined,
    difference: () => null,
    ...known,
  });
  const limits = { maxBandwidth: 0, maxDowntimeMs: 0, isWithdrawn: false };
  const move = { vm, to: SELF, planId: 'plan', operator: 'ada', retries: 0, ...limits };
  const outcome = failed(failure('ERR_DWCP_TIMEOUT').error);
  return {
    order: (more: Partial<OrderedMove> = {}) =>
      orders.step({ type: 'order', planner: THIRD, move: { ...move, ...more } }),
    fail: () => orders.step({ type: 'ended', planner: THIRD, move, outcome }),
  };
}

export const PLAN_RULES: CoreRules = {
  'a-step-is-checked-when-it-begins': (fresh) => {
    const stage = fresh();
    const rules = new Map([[stage.vm, { ...NO_RULES, isPinned: true }]]);
    for (const change of [
      { drained: [SELF] },
      { shuttingDown: [SELF] },
      { quarantined: [SELF] },
      { rules },
    ]) {
      const plan = new Evacuation(stage);
      plan.cluster = { ...plan.cluster, ...change };
      const orders = [0, 5].flatMap((seconds) => plan.ordersAfter(seconds));
      stage.expect(
        orders.length === 0 && plan.move.state === 'failed',
        `a step ignores ${Object.keys(change)}`,
      );
    }
    const plan = new Evacuation(stage, {}, [stage.vm, 'another VM']);
    plan.change(SELF, { memoryBytes: 1.5 * GIB });
    stage.expect(plan.ordersAfter(0).length === 1, 'two VMs are sent to the memory for one');
    plan.report({ type: 'moved' });
    stage.expect(plan.ordersAfter(0).length === 0, 'a VM that has just arrived takes no memory');
  },
  'only-an-evacuation-changes-its-destination': (fresh) => {
    const stage = fresh();
    const cluster = stage.clusterOf({ [OWNER]: [stage.vm], [SELF]: [], [THIRD]: [] });
    for (const type of ['evacuate', 'rebalance'] as const) {
      for (const isDrained of [true, false]) {
        const plan = new Evacuation(stage, { type });
        plan.cluster = { ...cluster, drained: isDrained ? [SELF] : [] };
        plan.ordersAfter(0);
        plan.report({ type: 'failed', problem: { ...PROBLEM, code: 'ERR_DWCP_INCOMPATIBLE' } });
        const to = [5, 5]
          .flatMap((seconds) => plan.ordersAfter(seconds))
          .map((order) => order.to)
          .join();
        stage.expect(
          to === (type === 'evacuate' ? THIRD : ''),
          `a plan to ${type} turns to: ${to}`,
        );
      }
    }
    const plan = new Evacuation(stage);
    plan.cluster = stage.clusterOf({ [OWNER]: [], [SELF]: [], [THIRD]: [stage.vm] });
    stage.expect(
      plan.ordersAfter(0).length === 0 && plan.move.to === THIRD,
      'a VM that has left is ordered to move',
    );
  },
  'a-plan-runs-once': (fresh) => {
    const stage = fresh();
    const plan = new Evacuation(stage);
    const { table, cluster } = plan;
    stage.expect(!table.run('plan', 'ada', cluster, 0).ok, 'a plan runs twice');
    plan.change(SELF, { plans: table.running() });
    for (const id of ['old', 'second'])
      table.propose(id, EVACUATE, { steps: [], stays: [], isOptimal: true }, 0);
    stage.expect(!table.run('old', 'ada', cluster, 601_000_000).ok, 'an expired plan runs');
    stage.expect(!table.run('second', 'ada', plan.cluster, 0).ok, 'two plans evacuate one host');
    stage.expect(
      !searchPlan({ ...EVACUATE, subject: SELF }, plan.cluster).ok,
      'a host is evacuated while it is filled',
    );
    table.stop('plan');
    stage.expect(plan.ordersAfter(0).length === 0 && !table.isRunning, 'a stopped plan goes on');
  },
  'a-plan-believes-only-the-source': (fresh) => {
    const stage = fresh();
    const plan = new Evacuation(stage);
    const expect = (state: string, otherwise: string): void =>
      stage.expect(plan.move.state === state, otherwise);
    plan.ordersAfter(0);
    plan.report({ type: 'busy' });
    expect('waiting', 'a busy source ends the step');
    plan.ordersAfter(0);
    plan.report({ type: 'failed', problem: PROBLEM });
    stage.expect(plan.ordersAfter(0).length === 0, 'a retry follows without a pause');
    stage.expect(plan.ordersAfter(10)[0]?.retries === 1, 'a retry looks like the first attempt');
    plan.report({ type: 'moved' }, THIRD);
    plan.report({ type: 'moved' }, OWNER, 0);
    expect('moving', "a stranger's report counts, or one of an earlier attempt");
    for (let left = 3; left > 0; left -= 1) {
      plan.report({ type: 'failed', problem: PROBLEM });
      plan.ordersAfter(10);
    }
    expect('failed', 'the retries have no end');
    for (const type of ['moved', 'failed'] as const) {
      const other = new Evacuation(stage);
      other.ordersAfter(0);
      other.report({ type, problem: { ...PROBLEM, code: 'ERR_DWCP_CANCELLED' } });
      stage.expect(
        other.move.state === type && other.move.problem !== null,
        `a report of ${type} is distorted`,
      );
    }
  },
  'a-plan-outlasts-silent-hosts': (fresh) => {
    const stage = fresh();
    const lost = new Evacuation(stage);
    lost.ordersAfter(0);
    lost.change(SELF, null);
    const withdrawals = [0, 5, 15].map((seconds) => lost.ordersAfter(seconds)[0]?.isWithdrawn);
    stage.expect(withdrawals.join() === 'false,false,true', 'a silent destination is misjudged');
    for (const [owner, state] of [
      [OWNER, 'failed'],
      [SELF, 'moved'],
    ] as const) {
      const plan = new Evacuation(stage);
      plan.ordersAfter(0);
      plan.cluster = { ...stage.clusterOf({ [SELF]: [stage.vm] }), ownerOf: () => owner };
      const orders = [0, 5].flatMap((seconds) => plan.ordersAfter(seconds));
      stage.expect(
        orders.length === 0 && plan.move.state === 'moving',
        'a silent source gets no time',
      );
      plan.ordersAfter(60);
      stage.expect(
        plan.move.state === state && plan.move.problem !== null,
        `a VM of ${owner} is ${plan.move.state}`,
      );
    }
  },
  'a-held-plan-waits': (fresh) => {
    const stage = fresh();
    for (const hold of ['cutover', 'cancel']) {
      const plan = new Evacuation(stage, { hold: true, cutoverAt: 2 });
      plan.ordersAfter(0);
      plan.report({ type: 'moving', hold: { downtimeMs: 1 } });
      plan.table.clockRead(1);
      stage.expect(plan.ordersAfter(1)[0]?.hold === 'keep', 'it cuts over before its time');
      if (hold === 'cancel') plan.table.stop('plan');
      plan.table.clockRead(2);
      stage.expect(plan.ordersAfter(1)[0]?.hold === hold, `it does not order the ${hold}`);
    }
    const state = { isHolding: true, isCuttingOver: false, problem: null, downtimeMs: 1 };
    for (const isInherited of [true, false]) {
      const held: HeldMigration = { migrationId: 'held', to: SELF, isInherited, ...state };
      const source = sourceOn(stage, { held: () => held });
      for (const hold of ['keep', 'cutover', 'cancel'] as const) {
        const types = source
          .order({ hold })
          .effects.map(({ type }) => type)
          .join();
        stage.expect(
          types === (isInherited && hold !== 'keep' ? hold : ''),
          `the order to ${hold} leads to: ${types}`,
        );
      }
    }
  },
  'an-order-acts-once': (fresh) => {
    const stage = fresh();
    const migrates = ({ effects }: ReturnType<Orders['step']>): boolean => has(effects, 'migrate');
    let migrationId: string | null = null;
    const source = sourceOn(stage, { guest: () => ({ migrationId }) });
    stage.expect(
      migrates(source.order()) && !migrates(source.order()),
      'an order does not act exactly once',
    );
    stage.expect(
      source.fail().report.type === 'failed' && !migrates(source.order()),
      'a failure is forgotten',
    );
    stage.expect(migrates(source.order({ retries: 1 })), 'a retry gets the old answer');
    migrationId = 'running';
    stage.expect(
      has(source.order({ retries: 1, isWithdrawn: true }).effects, 'cancel'),
      'a withdrawal is ignored',
    );
    stage.expect(
      source.order({ planId: 'other' }).report.type === 'busy',
      "it adopts somebody else's migration",
    );
    for (const more of [{ isWithdrawn: true }, { hold: 'cancel' }] as const)
      stage.expect(!migrates(sourceOn(stage).order(more)), 'a cancelled order begins');
    stage.expect(
      !migrates(sourceOn(stage, { trustsPeers: () => false }).order()),
      'a peer is obeyed under PBFT',
    );
    for (const host of [THIRD, SELF]) {
      stage.restartOn(host);
      const { report } = sourceOn(stage, { guest: () => undefined }).order();
      stage.expect(
        (report.type === 'moved') === (host === SELF),
        `a VM on ${host} is reported as ${report.type}`,
      );
    }
  },
};
