/**
 * Executes a plan. Each `beat` (a periodic tick) brings the cluster's state, and returns an order
 * for every migration that should be running. Sources treat a repeated order as a status query, so
 * lost messages need no tracking.
 */
import type { HeldMove, PlacementProblem, Plan, PlannedMove } from '../../../ports/placement.ts';
import { assert } from '../../../util/assert.ts';
import { isUnholdable } from '../../migration/unholdable.ts';
import { Phases, type Transitions } from '../../phases.ts';
import { type Cluster, heldBytes, hostOf, hostOfVm, openMoves, type Way } from '../cluster.ts';
import { Demands } from '../schedule/demands.ts';
import { Traffic } from '../schedule/traffic.ts';
import { awaitsCutover, deferred, type HoldOrder, isDeferred, PlanHolds } from './plan-holds.ts';
import { isOpen, StepCheck } from './step-check.ts';

export type PlanInput =
  | { readonly type: 'beat'; readonly nowUs: number; readonly cluster: Cluster }
  /** A source host's status report on a migration that this plan asked it to run. */
  | { readonly type: 'report'; readonly vm: string; readonly report: MoveReport }
  | { readonly type: 'stop' | 'cutover' };

export type MoveReport =
  | { readonly type: 'moving'; readonly hold?: HeldMove }
  /**
   * `problem` is set if the VM runs on its destination, but its memory differed from the source's.
   */
  | {
      readonly type: 'moved';
      readonly problem?: PlacementProblem;
      readonly warnings?: readonly string[];
    }
  /** The source has reached its limit on concurrent migrations: repeat the order later. */
  | { readonly type: 'busy' }
  | { readonly type: 'failed'; readonly problem: PlacementProblem };

export interface MoveOrder extends Way {
  readonly retries: number;
  /** Bytes per second; 0 is unlimited. */
  readonly maxBandwidth: number;
  /** The destination is unreachable, so the source should cancel the migration. */
  readonly isWithdrawn: boolean;
  /** Absent unless the plan holds its migrations. */
  readonly hold?: HoldOrder | undefined;
}

const PLAN_TRANSITIONS: Transitions<Plan['state']> = {
  proposed: ['running'],
  running: ['stopping', 'ended'],
  stopping: ['ended'],
  ended: [],
};

/** A waiting migration becomes `moved` directly if something else has migrated its VM. */
const MOVE_TRANSITIONS: Transitions<PlannedMove['state']> = {
  waiting: ['moving', 'moved', 'failed', 'stopped'],
  moving: ['waiting', 'moved', 'failed'],
  moved: [],
  failed: [],
  stopped: [],
};

/**
 * The timeout for an unreachable source. It is long, because only the source can migrate its VMs.
 */
const SOURCE_TIMEOUT_US = 60_000_000;
/** The timeout for an unreachable destination. It is short, because another host can replace it. */
const DESTINATION_TIMEOUT_US = 15_000_000;
/** How long a plan waits for an unreachable source's result after the VM has arrived. */
const VERDICT_TIMEOUT_US = 15_000_000;
/**
 * How long to wait before retrying or giving up on a migration. Hosts report changes in their load
 * with a delay, and a leader election takes a moment.
 */
const SETTLE_US = 2_000_000;
const RETRIES_MAX = 3;
/** Transient failures, after which the migration is retried. */
export const PASSING: ReadonlySet<string> = new Set([
  'ERR_DWCP_PEER_UNREACHABLE',
  'ERR_DWCP_NO_QUORUM',
  'ERR_DWCP_TIMEOUT',
  'ERR_DWCP_MIGRATION_UNKNOWN', // the destination restarted before it had noted the move
]);
/** The codes with which a destination fails its admission check. Another host may pass it. */
const UNFIT: ReadonlySet<string> = new Set(['ERR_DWCP_INCOMPATIBLE', 'ERR_DWCP_NOT_MOUNTED']);

export class PlanRun {
  /** For each VM, the hosts that have refused it since the plan began. */
  readonly #unfit = new Map<string, readonly string[]>();
  #plan: Plan;
  #nowUs = 0;
  readonly #silentSinceUs = new Map<string, number>();
  /** The last tick at which a migration was running or was given another destination. */
  #activeUs: number | null = null;
  readonly #retryAtUs = new Map<string, number>();
  readonly #holds = new PlanHolds();
  /** At the last tick, a migration was copying or only waiting for its turn. */
  #isCopying = true;

  /** `plan` must have been started, possibly before this agent restarted. */
  constructor(plan: Plan) {
    assert(plan.state !== 'proposed', 'the plan was begun');
    this.#plan = plan;
    this.#settle();
  }

  static begin(plan: Plan, operator: string): PlanRun {
    return new PlanRun(entering({ ...plan, operator }, 'running'));
  }

  get plan(): Plan {
    return this.#plan;
  }

  /** The plan with the state of its held migrations, which is not stored. */
  get shown(): Plan {
    const plan = this.#plan;
    const moves = plan.moves.map((move) => {
      const hold = move.state === 'moving' ? this.#holds.idle(move.vm) : undefined;
      return hold === undefined ? move : { ...move, hold };
    });
    return { ...plan, moves, ...(awaitsCutover(plan) && !this.#isCopying && { isHolding: true }) };
  }

  step(input: PlanInput): readonly MoveOrder[] {
    const orders = input.type === 'beat' ? this.#beat(input.nowUs, input.cluster) : [];
    if (input.type === 'report') this.#reported(input.vm, input.report);
    if (input.type === 'stop' && this.#plan.state === 'running') {
      this.#plan = entering(this.#plan, 'stopping');
    }
    if (input.type === 'cutover' && awaitsCutover(this.#plan)) {
      this.#plan = { ...this.#plan, isCutOver: true };
    }
    this.#settle();
    return orders;
  }

  #beat(nowUs: number, cluster: Cluster): readonly MoveOrder[] {
    this.#nowUs = nowUs;
    const isActive =
      this.#inState('moving').length > 0 || this.#plan.moves.some((move) => this.#isDeferred(move));
    if (this.#activeUs === null || isActive) this.#activeUs = nowUs;
    for (const move of this.#plan.moves.filter(isOpen)) this.#observe(move, cluster);
    const demands = new Demands(cluster, this.#plan.goal.assumedBytesPerSec);
    const traffic = new Traffic(demands);
    const begun = new Set([...this.#inState('moving'), ...this.#inState('moved')].map(keyOf));
    // An interrupted post-copy may never end, although its destination already owns the VM.
    const isOverdue = nowUs - this.#activeUs >= SOURCE_TIMEOUT_US;
    const isOver = ({ vm, to }: Way): boolean => isOverdue && cluster.ownerOf?.(vm) === to;
    const others = openMoves(cluster).filter((way) => !begun.has(keyOf(way)) && !isOver(way));
    const running = this.#inState('moving').map((move) => ({ move, demand: demands.of(move) }));
    const isIdle = ({ vm }: Way): boolean => this.#holds.idle(vm) !== undefined;
    for (const way of others) if (heldBytes(cluster, way) === 0) traffic.add(demands.of(way));
    for (const { move, demand } of running) if (!isIdle(move)) traffic.add(demand);
    const isCutOver = this.#plan.isCutOver === true && this.#plan.state === 'running';
    // Cutovers take turns on a link, as migrations do, so that each has its predicted downtime.
    for (const { move, demand } of isCutOver ? running : []) {
      if (isIdle(move) && !traffic.admits(demand)) continue;
      if (isIdle(move)) traffic.add(demand);
      this.#holds.release(move.vm);
    }
    let isQueued = false;
    for (const move of this.#inState('waiting')) {
      if (this.#isDeferred(move)) continue;
      const demand = demands.of(move);
      const mustWait = this.#mustWait(move) || others.some(({ vm }) => vm === move.vm);
      if (mustWait || (!this.#isLost(move.to) && !traffic.admits(demand))) isQueued = true;
      else if (this.#begins(move, cluster)) {
        if (isCutOver) this.#holds.release(move.vm);
        traffic.add(demand);
        running.push({ move, demand });
      }
    }
    this.#isCopying = isQueued || running.some(({ move }) => !isIdle(move));
    return running
      .filter(({ move }) => !this.#silentSinceUs.has(move.from))
      .map(({ move, demand }) => {
        const { vm, from, to, retries = 0 } = move;
        const maxBandwidth = isIdle(move) ? 0 : traffic.limit(demand);
        const isWithdrawn = this.#isLost(to) && !isIdle(move);
        const hold = this.#holds.orderFor(vm, this.#plan);
        return { vm, from, to, retries, maxBandwidth, isWithdrawn, ...hold };
      });
  }

  #isDeferred(move: PlannedMove): boolean {
    return awaitsCutover(this.#plan) && isDeferred(move);
  }

  /** Tracks unreachable hosts, and ends a migration whose source will never report. */
  #observe({ vm, from, to, state }: PlannedMove, cluster: Cluster): void {
    for (const host of [from, to]) {
      if (hostOf(cluster, host) !== undefined) this.#silentSinceUs.delete(host);
      else if (!this.#silentSinceUs.has(host)) this.#silentSinceUs.set(host, this.#nowUs);
    }
    if (state === 'moving' && !this.#silentSinceUs.has(from)) return;
    const host = hostOfVm(cluster, vm)?.name ?? from;
    const isOwner = cluster.ownerOf === undefined || cluster.ownerOf(vm) === host;
    if (host !== from && isOwner) {
      if (state === 'waiting') return this.#change(vm, { state: 'moved', to: host, problem: null });
      // Only the source knows whether the VM arrived unchanged, so it gets time to return.
      if (this.#silenceUs(from) < VERDICT_TIMEOUT_US) return;
      return this.#change(vm, { state: 'moved', to: host, problem: unverified(vm, from) });
    }
    // A held migration outlasts its agent, so its source has until the cutover to return.
    const isHeld = awaitsCutover(this.#plan) && this.#holds.idle(vm) !== undefined;
    if (isHeld || this.#silenceUs(from) < SOURCE_TIMEOUT_US) return;
    this.#fail(
      vm,
      'ERR_DWCP_PEER_UNREACHABLE',
      `"${from}", the source of "${vm}", does not answer`,
    );
  }

  #mustWait({ vm, from, to }: PlannedMove): boolean {
    if (this.#silentSinceUs.has(from) || this.#nowUs < (this.#retryAtUs.get(vm) ?? 0)) return true;
    return this.#silentSinceUs.has(to) && !this.#isLost(to);
  }

  /**
   * Starts the migration if it is legal now. Otherwise it waits while other migrations may still
   * make it legal, and then gets another destination or fails.
   */
  #begins({ vm, from, to }: PlannedMove, cluster: Cluster): boolean {
    if (awaitsCutover(this.#plan) && hostOf(cluster, from)?.canHold !== true) {
      const problem = deferred(`"${from}" runs an older release, which cannot hold a migration`);
      this.#change(vm, { problem });
      return false;
    }
    const check = new StepCheck(this.#plan, cluster);
    const unfit = this.#unfit.get(vm) ?? [];
    const isStuck = this.#nowUs - (this.#activeUs ?? 0) >= SETTLE_US;
    if (unfit.includes(to)) {
      const next = check.alternative(vm, unfit);
      // The source's last report may still show the VM in the migration that was refused.
      const isBusy = hostOfVm(cluster, vm)?.vms.some(({ name, held }) => name === vm && held);
      if (next === undefined && isBusy && !isStuck) return false;
      this.#change(
        vm,
        next === undefined ? { state: 'failed' } : { to: next, estimate: undefined },
      );
      return false;
    }
    const refusal = check.refusal(vm, to);
    if (refusal === null) {
      this.#activeUs = this.#nowUs;
      this.#change(vm, { state: 'moving', problem: null });
      return true;
    }
    if (!isStuck && !this.#isLost(to)) return false;
    const message = `"${vm}" can no longer migrate to "${to}": ${refusal}`;
    // Only an evacuation may switch to another destination. Other plans chose `to` on purpose.
    const instead = this.#plan.goal.type === 'evacuate' ? check.alternative(vm, unfit) : undefined;
    if (instead !== undefined) {
      this.#activeUs = this.#nowUs;
      const problem = { code: 'ERR_DWCP_PLACEMENT', message, hint: null };
      this.#change(vm, { to: instead, problem, estimate: undefined });
    } else if (isStuck && hostOfVm(cluster, vm) === undefined) {
      this.#fail(vm, 'ERR_DWCP_GUEST_UNKNOWN', `"${vm}" is not on "${from}" any more`);
    } else if (isStuck) this.#fail(vm, 'ERR_DWCP_PLACEMENT', message);
    return false;
  }

  #reported(vm: string, report: MoveReport): void {
    const move = this.#inState('moving').find((each) => each.vm === vm);
    if (move === undefined) return;
    if (report.type === 'moving') return report.hold && this.#holds.reported(vm, report.hold);
    const wasCancelled = this.#holds.orderFor(vm, this.#plan).hold === 'cancel';
    this.#holds.forget(vm);
    if (report.type === 'moved') {
      const { problem = null, warnings } = report;
      return this.#change(vm, {
        state: 'moved',
        problem,
        ...((warnings || move.warnings) && { warnings }),
      });
    }
    if (report.type === 'busy' || wasCancelled) return this.#change(vm, { state: 'waiting' });
    const { problem } = report;
    const retries = (move.retries ?? 0) + 1;
    if (isUnholdable(problem)) {
      return this.#change(vm, { state: 'waiting', problem: deferred(problem.message), retries });
    }
    if (UNFIT.has(problem.code) && this.#plan.goal.type === 'evacuate') {
      this.#unfit.set(vm, [...(this.#unfit.get(vm) ?? []), move.to]);
      return this.#change(vm, { state: 'waiting', problem, retries });
    }
    const mayPass = PASSING.has(problem.code) && retries <= RETRIES_MAX;
    this.#retryAtUs.set(vm, this.#nowUs + retries * SETTLE_US);
    this.#change(
      vm,
      mayPass ? { state: 'waiting', problem, retries } : { state: 'failed', problem },
    );
  }

  #silenceUs(host: string): number {
    return this.#nowUs - (this.#silentSinceUs.get(host) ?? this.#nowUs);
  }

  #isLost(destination: string): boolean {
    return this.#silenceUs(destination) >= DESTINATION_TIMEOUT_US;
  }

  #inState(wanted: PlannedMove['state']): readonly PlannedMove[] {
    return this.#plan.moves.filter(({ state }) => state === wanted);
  }

  #fail(vm: string, code: string, message: string): void {
    const hint = 'The cluster has changed since the plan was made. Make a new plan.';
    this.#change(vm, { state: 'failed', problem: { code, message, hint } });
  }

  #change(vm: string, change: Partial<PlannedMove>): void {
    const moves = this.#plan.moves.map((move) => (move.vm === vm ? changed(move, change) : move));
    this.#plan = { ...this.#plan, moves };
  }

  #settle(): void {
    if (this.#plan.state === 'stopping') {
      for (const { vm } of this.#inState('waiting')) this.#change(vm, { state: 'stopped' });
    }
    const isOver = this.#plan.state !== 'ended' && !this.#plan.moves.some(isOpen);
    if (isOver) this.#plan = entering(this.#plan, 'ended');
  }
}

/**
 * Returns the plan in its new state, and asserts that the transition is allowed. The state is kept
 * in the plan object itself, because that object is what gets stored.
 */
function entering(plan: Plan, state: Plan['state']): Plan {
  new Phases('a plan', PLAN_TRANSITIONS, plan.state).enter(state);
  return { ...plan, state };
}

function unverified(vm: string, from: string): PlacementProblem {
  const message = `"${from}" fell silent before it reported whether "${vm}" arrived unchanged`;
  const hint = `Once ${from} is back, see the result there with: dwcp migrations`;
  return { code: 'ERR_DWCP_OUTCOME_UNKNOWN', message, hint };
}

function changed(move: PlannedMove, change: Partial<PlannedMove>): PlannedMove {
  const { state } = change;
  if (state !== undefined)
    new Phases('a planned migration', MOVE_TRANSITIONS, move.state).enter(state);
  return { ...move, ...change };
}

function keyOf({ vm, from }: Way): string {
  return `${from} ${vm}`;
}
