/**
 * Moves that plans asked of this host, their source. An order may come twice, so a known order is
 * only reported. After a restart the guest and the log tell the outcome of an order.
 */
import type { MigrationReceipt } from '../../api.ts';
import type { Ownership } from '../../ports/group/ownership.ts';
import type { Random } from '../../ports/random.ts';
import type { MoveReport } from '../../protocols/placement/plan-run.ts';
import { DwcpError, failed, type Outcome } from '../../util/errors.ts';
import type { ActorContext, ActorRef } from '../host/system.ts';
import { differenceIn } from '../migration/comparison.ts';
import { newMigrationId } from '../migration/new-id.ts';
import { faultOf } from '../migration/progress.ts';
import type { NodeMessage } from '../node/messages.ts';
import type { NodeView } from '../node/view.ts';
import { lowestLimit } from './link-rates.ts';
import type { MoveHistory } from './move-history.ts';
import type { OrderedMove } from './wire.ts';

export interface MoveEnded {
  readonly type: 'moveEnded';
  readonly move: OrderedMove;
  /** The host that runs the plan. */
  readonly planner: string;
  readonly outcome: Outcome<MigrationReceipt>;
}

export interface OrderedMovesParts {
  readonly self: string;
  readonly node: ActorRef<NodeMessage>;
  readonly ownership: Ownership;
  readonly view: NodeView;
  readonly random: Random;
  readonly history: MoveHistory;
  /** The configured limit of every move, which no order lifts; 0 is unlimited. */
  readonly migrationBandwidth: number;
}

/** Reports that are kept for planners who ask again. */
const REPORTS_MAX = 4_096;

export class OrderedMoves {
  readonly #parts: OrderedMovesParts;
  readonly #reports = new Map<string, MoveReport>();
  /** By VM, the last order that was carried out for a running move. */
  readonly #orders = new Map<string, OrderedMove>();

  constructor(parts: OrderedMovesParts) {
    this.#parts = parts;
  }

  order<M>(move: OrderedMove, planner: string, context: ActorContext<M | MoveEnded>): MoveReport {
    const { self, ownership } = this.#parts;
    // A liar's order would make the owner sign its VM away.
    if (planner !== self && ownership.group().consensus?.engine === 'pbft') return untrusted(self);
    const known = this.#reports.get(keyOf(move)) ?? this.#earlier(move);
    if (known?.type === 'moving') this.#steer(move, context);
    else this.#orders.delete(move.vm);
    if (known !== null) return known;
    if (move.isWithdrawn) return this.#keep(move, destinationLost(move));
    const outcome = context.completion<MigrationReceipt>((ended) => {
      return { type: 'moveEnded', move, planner, outcome: ended };
    });
    const { node, random, history, migrationBandwidth } = this.#parts;
    const { vm: guestName, to, maxDowntimeMs, operator, planId } = move;
    const maxBandwidth = lowestLimit(move.maxBandwidth, migrationBandwidth);
    const options = { to, maxBandwidth, ...(maxDowntimeMs > 0 && { maxDowntimeMs }) };
    const ids = newMigrationId(random);
    history.attribute(ids.migrationId, { operator, planId });
    // The flag chose the rates that the move was planned with.
    this.#parts.view.flags.choose('prediction', ids.migrationId);
    this.#orders.set(guestName, move);
    context.effect(() => {
      const told = node.tell({ type: 'migrate', guestName, options, done: outcome, ...ids });
      if (told !== 'accepted') outcome(failed(new DwcpError('ERR_DWCP_LIMIT', 'the node is busy')));
    });
    return this.#keep(move, { type: 'moving' });
  }

  ended({ move, outcome }: MoveEnded): MoveReport {
    const wasWithdrawn = this.#orders.get(move.vm)?.isWithdrawn === true;
    this.#orders.delete(move.vm);
    if (outcome.ok) return this.#keep(move, arrived(outcome.value));
    if (wasWithdrawn) return this.#keep(move, destinationLost(move));
    const { code, message, hint } = outcome.error;
    if (code === 'ERR_DWCP_LIMIT') {
      // The host moves as many as it may already.
      this.#reports.delete(keyOf(move));
      return { type: 'busy' };
    }
    return this.#keep(move, { type: 'failed', problem: { code, message, hint } });
  }

  /** Only a changed share is set, so that an operator's own `dwcp limit` lasts. */
  #steer<M>(move: OrderedMove, context: ActorContext<M>): void {
    const { node, view, history, migrationBandwidth } = this.#parts;
    const { vm, planId, operator, maxBandwidth, isWithdrawn } = move;
    const migrationId = view.guests.get(vm)?.migrationId ?? null;
    const before = this.#orders.get(vm);
    if (migrationId === null || before?.isWithdrawn === true) return;
    this.#orders.set(vm, move);
    // A restarted agent has forgotten who asked.
    if (before === undefined) history.attribute(migrationId, { operator, planId });
    const about = { migrationId, done: () => {} };
    if (isWithdrawn) return context.effect(() => void node.tell({ type: 'cancel', ...about }));
    if (maxBandwidth === (before?.maxBandwidth ?? 0)) return;
    const bytesPerSec = lowestLimit(maxBandwidth, migrationBandwidth);
    context.effect(() => void node.tell({ type: 'setMigrationBandwidth', bytesPerSec, ...about }));
  }

  /** Null when the move is to begin now. */
  #earlier({ vm, to }: OrderedMove): MoveReport | null {
    const { ownership, view } = this.#parts;
    const logged = ownership.get(vm);
    const guest = view.guests.get(vm);
    if (guest === undefined && logged?.owner === to) return { type: 'moved' };
    if (guest === undefined || guest.migrationId === null) return null;
    return { type: logged?.migration?.to === to || logged?.owner === to ? 'moving' : 'busy' };
  }

  #keep(move: OrderedMove, report: MoveReport): MoveReport {
    this.#reports.set(keyOf(move), report);
    for (const [key, { type }] of this.#reports) {
      if (this.#reports.size <= REPORTS_MAX) break;
      if (type !== 'moving') this.#reports.delete(key);
    }
    return report;
  }
}

function arrived(receipt: MigrationReceipt): MoveReport {
  const problem = faultOf(differenceIn(receipt));
  return problem === null ? { type: 'moved' } : { type: 'moved', problem };
}

function untrusted(self: string): MoveReport {
  const message = `"${self}" takes no orders from other hosts while the group runs pbft`;
  const hint = `Run the plan through the agent of ${self}.`;
  return { type: 'failed', problem: { code: 'ERR_DWCP_UNSUPPORTED', message, hint } };
}

function destinationLost({ to }: OrderedMove): MoveReport {
  const message = `"${to}" does not answer`;
  return { type: 'failed', problem: { code: 'ERR_DWCP_PEER_UNREACHABLE', message, hint: null } };
}

function keyOf({ planId, retries, vm }: OrderedMove): string {
  return `${planId} ${retries} ${vm}`;
}
