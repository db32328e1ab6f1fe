/** What the host that runs a plan may order and report, and what a source does with an order. */
import { NO_RULES, type PlanGoal, type PlannedMove } from '../../../src/ports/placement.ts';
import type { Cluster, HostFacts } from '../../../src/protocols/placement/cluster.ts';
import {
  type HeldMigration,
  MigrationOrderHandler,
  type OrderDependencies,
  type PlanMigrationOrder,
} from '../../../src/protocols/placement/plans/orders.ts';
import type { PlannedMigrationReport } from '../../../src/protocols/placement/plans/plan-run.ts';
import { PlanTable, searchPlan } from '../../../src/protocols/placement/plans/plan-table.ts';
import { failed } from '../../../src/util/errors.ts';
import { runToCompletion } from '../../../src/util/slices.ts';
import {
  type CoreFixture,
  type CoreRules,
  failure,
  GIB,
  has,
  OWNER,
  SELF,
  THIRD,
} from './fixture.ts';

const EVACUATE = { type: 'evacuate', subject: OWNER } as const;
const PROBLEM = { code: 'ERR_DWCP_TIMEOUT', message: 'staged', hint: null };

/** A running plan that takes the VMs from `OWNER` to `SELF`. */
class Evacuation {
  readonly table = new PlanTable();
  cluster: Cluster;
  #nowUs = 0;

  constructor(
    fixture: CoreFixture,
    goal: Partial<PlanGoal> = {},
    vms: readonly string[] = [fixture.vm],
  ) {
    this.cluster = fixture.clusterOf({ [OWNER]: vms, [SELF]: [] });
    const steps = vms.map((vm) => ({ vm, from: OWNER, to: SELF, memoryBytes: GIB }));
    this.table.propose('plan', { ...EVACUATE, ...goal }, { steps, stays: [], isOptimal: true }, 0);
    fixture.expect(this.table.run('plan', 'ada', this.cluster, 0).ok, 'a plan does not begin');
  }

  get migration(): PlannedMove {
    return this.table.list()[0]?.moves[0] as PlannedMove;
  }

  change(host: string, facts: Partial<HostFacts> | null): void {
    const hosts = this.cluster.hosts.flatMap((each) => {
      return each.name !== host ? each : facts === null ? [] : { ...each, ...facts };
    });
    this.cluster = { ...this.cluster, hosts };
  }

  ordersAfter(seconds: number): readonly PlanMigrationOrder[] {
    this.#nowUs += seconds * 1_000_000;
    return this.table.onTick(this.#nowUs, this.cluster).map(({ migration }) => migration);
  }

  report(
    report: PlannedMigrationReport,
    from: string = OWNER,
    retries: number = this.migration.retries ?? 0,
  ): void {
    this.table.report(from, { planId: 'plan', vm: this.migration.vm, retries }, report);
  }
}

function createSourceOrders(fixture: CoreFixture, known: Partial<OrderDependencies> = {}) {
  const { vm, log } = fixture;
  const orders = new MigrationOrderHandler({
    self: OWNER,
    trustsPeers: () => true,
    ownershipOf: (name) => log.get(name),
    guest: () => ({ migrationId: null }),
    heldMigrationOf: () => undefined,
    verificationProblemOf: () => null,
    ...known,
  });
  const limits = { maxBandwidth: 0, maxDowntimeMs: 0, isWithdrawn: false };
  const migration = { vm, to: SELF, planId: 'plan', operator: 'ada', retries: 0, ...limits };
  const outcome = failed(failure('ERR_DWCP_TIMEOUT').error);
  return {
    order: (more: Partial<PlanMigrationOrder> = {}) =>
      orders.step({ type: 'order', planner: THIRD, migration: { ...migration, ...more } }),
    fail: () => orders.step({ type: 'ended', planner: THIRD, migration, outcome }),
  };
}

export const PLAN_RULES: CoreRules = {
  'a-step-is-checked-when-it-begins': (fresh) => {
    const fixture = fresh();
    const rules = new Map([[fixture.vm, { ...NO_RULES, isPinned: true }]]);
    for (const change of [
      { drained: [SELF] },
      { shuttingDown: [SELF] },
      { quarantined: [SELF] },
      { rules },
    ]) {
      const plan = new Evacuation(fixture);
      plan.cluster = { ...plan.cluster, ...change };
      const orders = [0, 5].flatMap((seconds) => plan.ordersAfter(seconds));
      fixture.expect(
        orders.length === 0 && plan.migration.state === 'failed',
        `a step ignores ${Object.keys(change)}`,
      );
    }
    const plan = new Evacuation(fixture, {}, [fixture.vm, 'another VM']);
    plan.change(SELF, { memoryBytes: 1.5 * GIB });
    fixture.expect(plan.ordersAfter(0).length === 1, 'two VMs are sent to the memory for one');
    plan.report({ type: 'moved' });
    fixture.expect(plan.ordersAfter(0).length === 0, 'a VM that has just arrived takes no memory');
  },
  'only-an-evacuation-changes-its-destination': (fresh) => {
    const fixture = fresh();
    const cluster = fixture.clusterOf({ [OWNER]: [fixture.vm], [SELF]: [], [THIRD]: [] });
    for (const type of ['evacuate', 'rebalance'] as const) {
      for (const isDrained of [true, false]) {
        const plan = new Evacuation(fixture, { type });
        plan.cluster = { ...cluster, drained: isDrained ? [SELF] : [] };
        plan.ordersAfter(0);
        plan.report({ type: 'failed', problem: { ...PROBLEM, code: 'ERR_DWCP_INCOMPATIBLE' } });
        const to = [5, 5]
          .flatMap((seconds) => plan.ordersAfter(seconds))
          .map((order) => order.to)
          .join();
        fixture.expect(
          to === (type === 'evacuate' ? THIRD : ''),
          `a plan to ${type} turns to: ${to}`,
        );
      }
    }
    const plan = new Evacuation(fixture);
    plan.cluster = fixture.clusterOf({ [OWNER]: [], [SELF]: [], [THIRD]: [fixture.vm] });
    fixture.expect(
      plan.ordersAfter(0).length === 0 && plan.migration.to === THIRD,
      'a VM that has left is ordered to move',
    );
  },
  'a-plan-runs-once': (fresh) => {
    const fixture = fresh();
    const plan = new Evacuation(fixture);
    const { table, cluster } = plan;
    fixture.expect(!table.run('plan', 'ada', cluster, 0).ok, 'a plan runs twice');
    plan.change(SELF, { plans: table.running() });
    for (const id of ['old', 'second'])
      table.propose(id, EVACUATE, { steps: [], stays: [], isOptimal: true }, 0);
    fixture.expect(!table.run('old', 'ada', cluster, 601_000_000).ok, 'an expired plan runs');
    fixture.expect(!table.run('second', 'ada', plan.cluster, 0).ok, 'two plans evacuate one host');
    fixture.expect(
      !runToCompletion(searchPlan({ ...EVACUATE, subject: SELF }, plan.cluster)).ok,
      'a host is evacuated while it is filled',
    );
    table.stop('plan');
    fixture.expect(plan.ordersAfter(0).length === 0 && !table.isRunning, 'a stopped plan goes on');
  },
  'a-plan-believes-only-the-source': (fresh) => {
    const fixture = fresh();
    const plan = new Evacuation(fixture);
    const expect = (state: string, otherwise: string): void =>
      fixture.expect(plan.migration.state === state, otherwise);
    plan.ordersAfter(0);
    plan.report({ type: 'busy' });
    expect('waiting', 'a busy source ends the step');
    plan.ordersAfter(0);
    plan.report({ type: 'failed', problem: PROBLEM });
    fixture.expect(plan.ordersAfter(0).length === 0, 'a retry follows without a pause');
    fixture.expect(plan.ordersAfter(10)[0]?.retries === 1, 'a retry looks like the first attempt');
    plan.report({ type: 'moved' }, THIRD);
    plan.report({ type: 'moved' }, OWNER, 0);
    expect('moving', "a stranger's report counts, or one of an earlier attempt");
    for (let left = 3; left > 0; left -= 1) {
      plan.report({ type: 'failed', problem: PROBLEM });
      plan.ordersAfter(10);
    }
    expect('failed', 'the retries have no end');
    for (const type of ['moved', 'failed'] as const) {
      const other = new Evacuation(fixture);
      other.ordersAfter(0);
      other.report({ type, problem: { ...PROBLEM, code: 'ERR_DWCP_CANCELLED' } });
      fixture.expect(
        other.migration.state === type && other.migration.problem !== null,
        `a report of ${type} is distorted`,
      );
    }
  },
  'a-plan-outlasts-silent-hosts': (fresh) => {
    const fixture = fresh();
    const lost = new Evacuation(fixture);
    lost.ordersAfter(0);
    lost.change(SELF, null);
    const withdrawals = [0, 5, 15].map((seconds) => lost.ordersAfter(seconds)[0]?.isWithdrawn);
    fixture.expect(withdrawals.join() === 'false,false,true', 'a silent destination is misjudged');
    for (const [owner, state] of [
      [OWNER, 'failed'],
      [SELF, 'moved'],
    ] as const) {
      const plan = new Evacuation(fixture);
      plan.ordersAfter(0);
      plan.cluster = { ...fixture.clusterOf({ [SELF]: [fixture.vm] }), ownerOf: () => owner };
      const orders = [0, 5].flatMap((seconds) => plan.ordersAfter(seconds));
      fixture.expect(
        orders.length === 0 && plan.migration.state === 'moving',
        'a silent source gets no time',
      );
      plan.ordersAfter(60);
      fixture.expect(
        plan.migration.state === state && plan.migration.problem !== null,
        `a VM of ${owner} is ${plan.migration.state}`,
      );
    }
  },
  'a-held-plan-waits': (fresh) => {
    const fixture = fresh();
    for (const hold of ['cutover', 'cancel']) {
      const plan = new Evacuation(fixture, { hold: true, cutoverAt: 2 });
      plan.ordersAfter(0);
      plan.report({ type: 'moving', hold: { downtimeMs: 1 } });
      plan.table.cutOverDuePlans(1);
      fixture.expect(plan.ordersAfter(1)[0]?.hold === 'keep', 'it cuts over before its time');
      if (hold === 'cancel') plan.table.stop('plan');
      plan.table.cutOverDuePlans(2);
      fixture.expect(plan.ordersAfter(1)[0]?.hold === hold, `it does not order the ${hold}`);
    }
    const state = { isHolding: true, isCuttingOver: false, problem: null, downtimeMs: 1 };
    for (const isInherited of [true, false]) {
      const held: HeldMigration = {
        migrationId: 'held',
        to: SELF,
        predatesAgentStart: isInherited,
        ...state,
      };
      const source = createSourceOrders(fixture, { heldMigrationOf: () => held });
      for (const hold of ['keep', 'cutover', 'cancel'] as const) {
        const types = source
          .order({ hold })
          .effects.map(({ type }) => type)
          .join();
        fixture.expect(
          types === (isInherited && hold !== 'keep' ? hold : ''),
          `the order to ${hold} leads to: ${types}`,
        );
      }
    }
  },
  'an-order-acts-once': (fresh) => {
    const fixture = fresh();
    const migrates = ({ effects }: ReturnType<MigrationOrderHandler['step']>): boolean =>
      has(effects, 'migrate');
    let migrationId: string | null = null;
    const source = createSourceOrders(fixture, { guest: () => ({ migrationId }) });
    fixture.expect(
      migrates(source.order()) && !migrates(source.order()),
      'an order does not act exactly once',
    );
    fixture.expect(
      source.fail().report.type === 'failed' && !migrates(source.order()),
      'a failure is forgotten',
    );
    fixture.expect(migrates(source.order({ retries: 1 })), 'a retry gets the old answer');
    migrationId = 'running';
    fixture.expect(
      has(source.order({ retries: 1, isWithdrawn: true }).effects, 'cancel'),
      'a withdrawal is ignored',
    );
    fixture.expect(
      source.order({ planId: 'other' }).report.type === 'busy',
      "it adopts somebody else's migration",
    );
    for (const more of [{ isWithdrawn: true }, { hold: 'cancel' }] as const)
      fixture.expect(
        !migrates(createSourceOrders(fixture).order(more)),
        'a cancelled order begins',
      );
    fixture.expect(
      !migrates(createSourceOrders(fixture, { trustsPeers: () => false }).order()),
      'a peer is obeyed under PBFT',
    );
    for (const host of [THIRD, SELF]) {
      fixture.restartOn(host);
      const { report } = createSourceOrders(fixture, { guest: () => undefined }).order();
      fixture.expect(
        (report.type === 'moved') === (host === SELF),
        `a VM on ${host} is reported as ${report.type}`,
      );
    }
  },
};
