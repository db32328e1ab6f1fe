/**
 * The placement actor. It reports this host's resources and VMs, computes plans from the reports of
 * all hosts, runs plans, and migrates the VMs that any host's plan requests from this host.
 */

import type { Plan, PlanGoal } from '../../ports/placement.ts';
import type { Solution, Solver } from '../../ports/solver.ts';
import type { Storage, StoredRecord } from '../../ports/storage.ts';
import type { QemuCapabilityProbe } from '../../ports/vmm/host.ts';
import { type Cluster, type HostFacts, hasAppliedLog } from '../../protocols/placement/cluster.ts';
import { buildExactSolverTask } from '../../protocols/placement/exact/exact-task.ts';
import { completeGoal } from '../../protocols/placement/goal-defaults.ts';
import type { PlannedSteps } from '../../protocols/placement/planning.ts';
import type { MigrationAttempt, OrderInput } from '../../protocols/placement/plans/orders.ts';
import { supportsDryRun } from '../../protocols/placement/plans/plan-dry-runs.ts';
import type { PlannedMigrationReport } from '../../protocols/placement/plans/plan-run.ts';
import {
  type OrderForSourceHost,
  type PlanTable,
  searchPlan,
} from '../../protocols/placement/plans/plan-table.ts';
import { withStoppedVmsOfGoal } from '../../protocols/placement/stopped-vms.ts';
import { type Completion, type Outcome, succeeded } from '../../util/errors.ts';
import { type InterruptibleWork, runSlice } from '../../util/slices.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import { randomHex } from '../ids.ts';
import type { PeerEvent } from '../router.ts';
import type { Drains } from './drains.ts';
import { HostTable } from './hosts.ts';
import type { MigrationHistory } from './migration-history.ts';
import {
  type MigrationEnded,
  MigrationOrderExecutor,
  type OrderExecutorDependencies,
} from './order-executor.ts';
import { PlanChecker, type PlanCheckMessage } from './plan-checker.ts';
import { PlanRecords } from './plan-records.ts';
import { decodePlacement, encodePlacement, type PlacementMessage } from './wire.ts';

interface ProposePlanRequest {
  readonly type: 'propose';
  readonly goal: PlanGoal;
  readonly done: Completion<Plan>;
}

/** A plan whose migrations have not been checked yet. */
interface DraftPlan {
  readonly request: ProposePlanRequest;
  readonly cluster: Cluster;
  readonly planned: PlannedSteps;
}

/** A request that is answered only after the hosts have reported their current state. */
type PlacementRequest =
  | ProposePlanRequest
  | { readonly type: 'survey'; readonly done: Completion<Cluster> }
  | {
      readonly type: 'run';
      readonly planId: string;
      readonly operator: string;
      readonly done: Completion<Plan>;
    };

export type PlacementCommand =
  | PlacementRequest
  | { readonly type: 'stop' | 'cutover'; readonly planId: string; readonly done: Completion<Plan> };

export type PlacementActorMessage =
  | PeerEvent
  | PlacementCommand
  | MigrationEnded
  | PlanCheckMessage
  | { readonly type: 'search'; readonly resume: (context: Context) => void }
  | ({ readonly type: 'solved' } & DraftPlan)
  /**
   * A plan was written to disk. Starting or stopping a plan is acknowledged only then, so that a
   * restarted agent knows of it.
   */
  | {
      readonly type: 'planStored';
      readonly plan: Plan;
      readonly outcome: Outcome<void>;
      readonly done: Completion<Plan>;
    }
  | { readonly type: 'plansRead'; readonly outcome: Outcome<readonly StoredRecord[]> }
  | { readonly type: 'probed' }
  | { readonly type: 'beat' };

export interface PlacementOptions extends OrderExecutorDependencies {
  readonly history: MigrationHistory;
  readonly storage: Storage;
  readonly wallMs: () => number;
  /** The configured peers. */
  readonly peers: () => readonly string[];
  readonly ownFacts: (nowUs: number) => HostFacts;
  /** Absent if the host has no QEMU. */
  readonly probe?: QemuCapabilityProbe | undefined;
  /** If absent, plans come from the heuristic search alone. */
  readonly solver?: Solver | undefined;
  /** Sends a message to a peer. The message is dropped if the link to `peer` is down. */
  readonly send: (peer: string, body: Uint8Array) => void;
  /** This host's plans. Only this actor changes the table. */
  readonly plans: PlanTable;
  readonly rules: () => Cluster['rules'];
  readonly drains: Drains;
}

type Context = ActorContext<PlacementActorMessage>;

const TICK_US = 250_000;
/**
 * How long planning waits for the other hosts to report their resources, before it proceeds without
 * them. It must be short enough that the reports which did arrive are still fresh.
 */
const HOST_REPORT_TIMEOUT_US = 4_000_000;
const MAILBOX_LIMIT = 1_024;

export function placementActor(
  options: PlacementOptions,
): SpawnOptions<PlacementActor, PlacementActorMessage> {
  return {
    name: 'placement',
    mailboxLimit: MAILBOX_LIMIT,
    initialState: (context) => new PlacementActor(options, context),
    behavior: receive,
  };
}

interface WaitingRequest {
  readonly request: PlacementRequest;
  readonly queryId: number;
  readonly untilUs: number;
}

class PlacementActor {
  readonly #options: PlacementOptions;
  readonly #hosts: HostTable;
  readonly #migrationOrderExecutor: MigrationOrderExecutor;
  readonly #planChecker: PlanChecker<ProposePlanRequest, PlacementActorMessage>;
  readonly #plans: PlanTable;
  readonly #planRecords: PlanRecords;
  /** The requests that wait for the answers of hosts. */
  #waitingRequests: readonly WaitingRequest[] = [];
  #isTicking = false;
  /** Gives each interrupted search a timer of its own. */
  #lastSliceTimerId = 0;
  /** The number of plans being written to disk. No plan starts a migration until this is 0. */
  #pendingPlanWrites = 0;
  /**
   * Only one solver runs at a time, because it occupies a core. Plans requested meanwhile use the
   * heuristic search alone.
   */
  #isSolving = false;
  /**
   * Whether the log has been replayed. Until then a restarted agent knows no placement rules, so it
   * orders no migration.
   */
  #hasReplayedLog = false;
  /**
   * The state of the query for this host's QEMU capabilities. The host reports nothing to planners
   * until it is answered, or the first plan would ignore machine types and CPU features.
   */
  #qemuProbeState: 'unasked' | 'asked' | 'answered' = 'unasked';
  /** Each peer's latest query for this host's resources, while it waits until QEMU has been queried. */
  readonly #waitingQueryIdByPeer = new Map<string, number>();

  constructor(options: PlacementOptions, context: Context) {
    const { peers, ownFacts, rules, drains, stoppedVms } = options;
    this.#options = options;
    this.#hosts = new HostTable({
      peers,
      ownFacts,
      rules,
      drains,
      stoppedVms,
      isShuttingDown: (host) => options.view.hostRecordOf(host)?.shutdown !== undefined,
      ownerOf: (vm) => options.ownership.get(vm)?.owner ?? null,
      reputes: () => options.ownership.group().consensus.reputes,
      query: (peer, id) => this.#send(peer, { type: 'hostQuery', id }),
    });
    this.#migrationOrderExecutor = new MigrationOrderExecutor(options);
    this.#planChecker = new PlanChecker({
      ...options,
      send: (peer, message) => this.#send(peer, message),
      runInSlices: (work, now, done) => this.#runInSlices(work, now, done),
      propose: (request, planned, now) => this.#propose(request, planned, now),
    });
    this.#plans = options.plans;
    this.#planRecords = new PlanRecords(options.storage);
    const read = context.completion<readonly StoredRecord[]>((outcome) => {
      return { type: 'plansRead', outcome };
    });
    context.effect(() => this.#planRecords.read(read));
    options.view.events$.subscribe((event) => {
      if (event.type === 'migration') options.history.add(event.status, context.nowUs());
    });
  }

  receive(event: PlacementActorMessage, context: Context): void {
    switch (event.type) {
      case 'linkUp':
        return this.#hosts.onLinkUp(event.peer);
      case 'linkDown':
        return this.#hosts.onLinkDown(event.peer);
      case 'envelope': {
        const message = decodePlacement(event.envelope.body ?? new Uint8Array());
        return message === null ? undefined : this.#onMessage(event.peer, message, context);
      }
      case 'ended':
        return this.#handleMigrationOrderInput(event, context);
      case 'propose':
      case 'survey':
      case 'run': {
        const untilUs = context.nowUs() + HOST_REPORT_TIMEOUT_US;
        const queryId = this.#hosts.queryHosts();
        this.#waitingRequests = [...this.#waitingRequests, { request: event, queryId, untilUs }];
        // Measure this host while the others answer, and not in the turn that makes the plan.
        if (event.type === 'propose') this.#options.ownFacts(context.nowUs());
        this.#answerWaitingRequests(context);
        return this.#keepTicking(context);
      }
      case 'search':
        return event.resume(context);
      case 'solved':
        this.#isSolving = false;
        return this.#check(event, context);
      case 'checksLate':
      case 'migrationChecked':
        return this.#planChecker.receive(event, context);
      case 'planStored': {
        const { plan, outcome, done } = event;
        this.#pendingPlanWrites -= 1;
        if (!outcome.ok) this.#plans.stop(plan.id);
        context.effect(() => done(outcome.ok ? succeeded(plan) : outcome));
        return this.#tick(context);
      }
      case 'stop':
        return this.#store(this.#plans.stop(event.planId), event.done, context);
      case 'cutover':
        return this.#store(this.#plans.cutover(event.planId), event.done, context);
      case 'plansRead': {
        const records = event.outcome.ok ? event.outcome.value : [];
        for (const plan of this.#planRecords.restore(records)) this.#plans.resume(plan);
        return this.#keepTicking(context);
      }
      case 'probed':
        this.#qemuProbeState = 'answered';
        for (const [peer, id] of this.#waitingQueryIdByPeer)
          this.#onMessage(peer, { type: 'hostQuery', id }, context);
        this.#waitingQueryIdByPeer.clear();
        return this.#answerWaitingRequests(context);
      case 'beat':
        this.#isTicking = false;
        return this.#tick(context);
    }
  }

  #onMessage(peer: string, message: PlacementMessage, context: Context): void {
    switch (message.type) {
      case 'hostQuery': {
        const queryId = message.id;
        if (!this.#ensureQemuProbed(context))
          return void this.#waitingQueryIdByPeer.set(peer, queryId);
        const facts = this.#options.ownFacts(context.nowUs());
        return context.effect(() => this.#send(peer, { type: 'hostReply', queryId, facts }));
      }
      case 'hostReply':
        this.#hosts.recordFacts({ ...message.facts, name: peer }, message.queryId, context.nowUs());
        return this.#answerWaitingRequests(context);
      case 'moveOrder':
        return this.#handleMigrationOrderInput(
          { type: 'order', migration: message, planner: peer },
          context,
        );
      case 'moveReport':
        return this.#onMigrationReport(peer, message, message.report, context);
      case 'checkOrder':
        return this.#planChecker.onDryRunRequest(peer, message, context);
      case 'checkReport':
        return this.#planChecker.onDryRunReport(peer, message, message.report, context);
    }
  }

  /** Whether the capabilities of this host's QEMU are known. The first call starts the query. */
  #ensureQemuProbed(context: Context): boolean {
    const { probe } = this.#options;
    if (probe === undefined || this.#qemuProbeState === 'answered') return true;
    if (this.#qemuProbeState === 'asked') return false;
    this.#qemuProbeState = 'asked';
    const onQemuProbed = context.completion<void>(() => ({ type: 'probed' }));
    context.effect(() => probe.queryCapabilities(onQemuProbed));
    return false;
  }

  #tick(context: Context): void {
    this.#answerWaitingRequests(context);
    this.#hasReplayedLog ||= hasAppliedLog(this.#options.ownership.group());
    const mayOrderMigrations =
      this.#plans.isRunning && this.#hasReplayedLog && this.#pendingPlanWrites === 0;
    if (mayOrderMigrations && this.#ensureQemuProbed(context)) {
      const cluster = this.#hosts.cluster(context.nowUs());
      this.#plans.cutOverDuePlans(this.#options.wallMs());
      for (const order of this.#plans.onTick(context.nowUs(), cluster))
        this.#sendMigrationOrder(order, context);
      this.#hosts.queryHosts();
    }
    context.effect(() => this.#planRecords.save(this.#plans.list()));
    this.#keepTicking(context);
  }

  /**
   * Keeps the periodic timer running only while a plan runs or a request waits, so that an idle
   * host sends nothing.
   */
  #keepTicking(context: Context): void {
    if (this.#isTicking || (!this.#plans.isRunning && this.#waitingRequests.length === 0)) return;
    this.#isTicking = true;
    context.setTimer('beat', context.nowUs() + TICK_US, { type: 'beat' });
  }

  #answerWaitingRequests(context: Context): void {
    if (this.#waitingRequests.length === 0 || !this.#ensureQemuProbed(context)) return;
    const nowUs = context.nowUs();
    const isReady = ({ queryId, untilUs }: WaitingRequest): boolean =>
      this.#hosts.haveAllAnswered(queryId) || untilUs <= nowUs;
    const ready = this.#waitingRequests.filter(isReady);
    this.#waitingRequests = this.#waitingRequests.filter((each) => !isReady(each));
    for (const waiting of ready) this.#answer(waiting, context);
  }

  #answer({ request, untilUs }: WaitingRequest, context: Context): void {
    const nowUs = context.nowUs();
    // A report from before the question may lack a VM, which an evacuation would leave in silence.
    const queriedAtUs = untilUs - HOST_REPORT_TIMEOUT_US;
    if (request.type === 'propose') {
      const { drains, view } = this.#options;
      const lastDrain = drains.optionsOfLastDrain(request.goal.subject);
      const goal = completeGoal(request.goal, lastDrain, view.settings()['drain.disks']);
      const cluster = withStoppedVmsOfGoal(this.#hosts.cluster(nowUs, queriedAtUs), goal);
      return this.#runInSlices(searchPlan(goal, cluster), context, (planned, now) =>
        this.#improvePlanWithSolver({ ...request, goal }, cluster, planned, now),
      );
    }
    const cluster = this.#hosts.cluster(nowUs);
    if (request.type === 'survey') return context.effect(() => request.done(succeeded(cluster)));
    const { planId, operator, done } = request;
    this.#store(this.#plans.run(planId, operator, cluster, nowUs), done, context);
  }

  #store(changed: Outcome<Plan>, done: Completion<Plan>, context: Context): void {
    if (!changed.ok) return context.effect(() => done(changed));
    const plan = changed.value;
    this.#pendingPlanWrites += 1;
    const stored = context.completion<void>((outcome) => {
      return { type: 'planStored', plan, outcome, done };
    });
    context.effect(() => this.#planRecords.put(plan, stored));
  }

  #runInSlices<T>(
    work: InterruptibleWork<T>,
    context: Context,
    done: (result: T, context: Context) => void,
  ): void {
    const step = runSlice(context, work);
    if (step.done) return done(step.value, context);
    this.#lastSliceTimerId += 1;
    context.setTimer(`search-${this.#lastSliceTimerId}`, context.nowUs(), {
      type: 'search',
      resume: (now) => this.#runInSlices(work, now, done),
    });
  }

  #improvePlanWithSolver(
    request: ProposePlanRequest,
    cluster: Cluster,
    heuristicPlan: Outcome<PlannedSteps>,
    context: Context,
  ): void {
    const { goal, done } = request;
    const { solver } = this.#options;
    if (!heuristicPlan.ok) return context.effect(() => done(heuristicPlan));
    const task =
      solver && !this.#isSolving && buildExactSolverTask(goal, cluster, heuristicPlan.value);
    if (!task) return this.#check({ request, cluster, planned: heuristicPlan.value }, context);
    this.#isSolving = true;
    const onSolved = context.completion<Solution | null>((outcome) => {
      const planned =
        outcome.ok && outcome.value ? task.toPlan(outcome.value) : heuristicPlan.value;
      return { type: 'solved', request, cluster, planned };
    });
    context.effect(() => solver(task.model, onSolved));
  }

  #check({ request, cluster, planned }: DraftPlan, context: Context): void {
    const needsDryRuns = planned.steps.some((step) => supportsDryRun(cluster, step));
    if (needsDryRuns) this.#planChecker.begin(request, cluster, planned, context);
    else this.#propose(request, planned, context);
  }

  #propose({ goal, done }: ProposePlanRequest, planned: PlannedSteps, context: Context): void {
    const plan = this.#plans.propose(
      randomHex(this.#options.random, 4),
      goal,
      planned,
      context.nowUs(),
    );
    context.effect(() => done(succeeded(plan)));
  }

  #sendMigrationOrder({ from, migration }: OrderForSourceHost, context: Context): void {
    const { self } = this.#options;
    if (from !== self)
      return context.effect(() => this.#send(from, { type: 'moveOrder', ...migration }));
    this.#handleMigrationOrderInput({ type: 'order', migration, planner: self }, context);
  }

  #handleMigrationOrderInput(input: OrderInput, context: Context): void {
    const { planner, migration } = input;
    const report = this.#migrationOrderExecutor.step(input, context);
    if (planner === this.#options.self)
      return this.#onMigrationReport(planner, migration, report, context);
    context.effect(() => this.#send(planner, { ...migration, type: 'moveReport', report }));
  }

  #onMigrationReport(
    source: string,
    attempt: MigrationAttempt,
    report: PlannedMigrationReport,
    context: Context,
  ): void {
    this.#plans.report(source, attempt, report);
    if (report.type !== 'moved') return;
    // A migration of the plan has finished. Fire the timer now so that the next one starts, or the
    // link would stay idle until the next regular tick.
    this.#isTicking = true;
    context.setTimer('beat', context.nowUs(), { type: 'beat' });
  }

  #send(peer: string, message: PlacementMessage): void {
    this.#options.send(peer, encodePlacement(message));
  }
}
