/**
 * Carries out `dwcp group recover`, and answers the inquiry of a host that does. The decisions are
 * made in `protocols/recovery/`. The other survivors get the new state as they get any new era.
 */

import { z } from 'zod';
import type { Random } from '../../ports/random.ts';
import type { RecoveryReport } from '../../ports/recovery.ts';
import { SurvivorInquiry, type SurvivorInquiryInput } from '../../protocols/recovery/inquiry.ts';
import { applyForcedRecovery } from '../../protocols/recovery/plan.ts';
import {
  pbftUnsupportedError,
  recoveryInProgressError,
  refusalToRecover,
  unresponsiveHostsError,
} from '../../protocols/recovery/refusal.ts';
import type { Survivor } from '../../protocols/recovery/survivors.ts';
import { markDefinitionUnconfirmed } from '../../protocols/recovery/unconfirmed.ts';
import { type Completion, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { readJson } from '../../util/input/json.ts';
import type { AppliedLog } from '../consensus/applied-log.ts';
import { encodeJsonRecord } from '../consensus/record-fields.ts';
import type { SpawnedGroup } from '../era/spawn.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import { randomHex } from '../ids.ts';
import type { VmOffRecords } from '../node/custody/off-records.ts';
import type { PeerEvent } from '../router.ts';
import type { NodeView } from '../view/view.ts';

export interface RecovererDependencies extends Pick<SpawnedGroup, 'forceNextEra'> {
  readonly self: string;
  readonly directoryId: string;
  readonly log: AppliedLog;
  readonly view: NodeView;
  readonly isLeaseOverdue: (vm: string) => boolean;
  readonly offRecords: VmOffRecords;
  readonly random: Random;
  readonly wallMs: () => number;
  /** Opens a link that is made only on demand. True while it may still come up. */
  readonly requestLinkIfDown: (peer: string) => boolean;
  readonly send: (peer: string, body: Uint8Array) => void;
}

interface RecoverCommand {
  readonly type: 'recover';
  readonly operator: string;
  readonly isDryRun: boolean;
  readonly done: Completion<RecoveryReport>;
}

export type RecovererMessage =
  | PeerEvent
  | RecoverCommand
  | { readonly type: 'poll' }
  | { readonly type: 'ended'; readonly outcome: Outcome<RecoveryReport> };

type Context = ActorContext<RecovererMessage>;

const countSchema = z.number().int().min(0);
const nameSchema = z.string().min(1).max(255);
const vmEpochSchema = z.object({ vm: nameSchema, epoch: countSchema.max(2 ** 32) });
const electionStateSchema = z.object({
  voterSets: z.array(z.array(countSchema).min(1)).min(1).max(2),
  isEligible: z.boolean(),
  isVoteDamaged: z.boolean(),
  lostTailEnd: z.object({ term: countSchema, index: countSchema }).nullable(),
});
const inquiryMessageSchema = z.object({
  /** Random, so that an answer to an earlier inquiry is ignored. */
  id: nameSchema,
  survivor: z
    .object({
      directoryId: nameSchema,
      era: countSchema,
      appliedIndex: countSchema,
      lastTerm: countSchema,
      lastIndex: countSchema,
      election: electionStateSchema.optional(),
      leader: nameSchema.nullable(),
      linked: z.array(nameSchema),
      isRecovering: z.boolean(),
      copies: z.array(
        vmEpochSchema.extend({ isFrozen: z.boolean(), isParked: z.boolean().optional() }),
      ),
      ended: z.array(vmEpochSchema),
    })
    .optional(),
});

export function recovererActor(
  dependencies: RecovererDependencies,
): SpawnOptions<Recoverer, RecovererMessage> {
  return {
    name: 'recoverer',
    mailboxLimit: 8192,
    initialState: () => new Recoverer(dependencies),
    behavior: receive,
  };
}

class Recoverer {
  readonly #dependencies: RecovererDependencies;
  /** Stays set after a recovery, until the agent has restarted. */
  #activeRecovery: {
    readonly id: string;
    readonly order: RecoverCommand;
    readonly inquiry: SurvivorInquiry;
  } | null = null;

  constructor(dependencies: RecovererDependencies) {
    this.#dependencies = dependencies;
  }

  receive(message: RecovererMessage, context: Context): void {
    switch (message.type) {
      case 'recover':
        return this.#begin(message, context);
      case 'poll':
        return this.#step({ type: 'poll', nowUs: context.nowUs() }, context);
      case 'envelope':
        return this.#onMessage(message.peer, message.envelope.body ?? new Uint8Array(), context);
      case 'ended':
        return this.#end(message.outcome, context);
      default:
        return;
    }
  }

  #begin(order: RecoverCommand, context: Context): void {
    const { self, log, view, random, requestLinkIfDown } = this.#dependencies;
    const isPbft = log.machine.eraVoting.era.engine === 'pbft';
    const refusal = isPbft
      ? pbftUnsupportedError()
      : this.#activeRecovery === null
        ? null
        : recoveryInProgressError();
    if (refusal !== null) return context.effect(() => order.done(failed(refusal)));
    const members = log.stateAtLogEnd().hosts.list();
    const peers = new Set([...members.map(({ host }) => host), ...view.links.keys()]);
    peers.delete(self);
    const mayBeReachable = (host: string): boolean =>
      requestLinkIfDown(host) || view.links.has(host);
    const inquiry = new SurvivorInquiry(
      { peers: () => [...peers], mayBeReachable },
      context.nowUs(),
    );
    this.#activeRecovery = { id: randomHex(random, 8), order, inquiry };
    this.receive({ type: 'poll' }, context);
  }

  #onMessage(host: string, body: Uint8Array, context: Context): void {
    const message = inquiryMessageSchema.safeParse(readJson(body)).data;
    if (message === undefined) return;
    const { id, survivor } = message;
    if (survivor === undefined)
      this.#send(host, { id, survivor: this.#describeOwnState() }, context);
    else if (id === this.#activeRecovery?.id)
      this.#step({ type: 'answered', survivor: { ...survivor, host } }, context);
  }

  #step(input: SurvivorInquiryInput, context: Context): void {
    if (this.#activeRecovery === null) return;
    const { id, order, inquiry } = this.#activeRecovery;
    for (const effect of inquiry.step(input)) {
      if (effect.type === 'ask') this.#send(effect.peer, { id }, context);
      else if (effect.type === 'schedulePoll')
        context.setTimer('poll', effect.atUs, { type: 'poll' });
      else if (effect.type === 'giveUp')
        this.#end(failed(unresponsiveHostsError(effect.silent)), context);
      else this.#decideRecovery(order, effect.answers, context);
    }
  }

  #decideRecovery(
    { operator, isDryRun }: RecoverCommand,
    answers: readonly Survivor[],
    context: Context,
  ): void {
    const { self, log, random, wallMs, forceNextEra } = this.#dependencies;
    const [own, machine] = [this.#describeOwnState(), log.stateAtLogEnd()];
    const isPbft = machine.eraVoting.era.engine === 'pbft';
    const refusal = isPbft ? pbftUnsupportedError() : refusalToRecover(own, answers, machine);
    if (refusal !== null) return this.#end(failed(refusal), context);
    const why = `"dwcp group recover" by ${operator} on ${self}`.slice(0, 200);
    const parameters = {
      identity: randomHex(random, 16),
      why,
      atMs: wallMs(),
      markUnconfirmed: markDefinitionUnconfirmed,
    };
    const recovered = applyForcedRecovery(machine, [own, ...answers], parameters);
    const report = succeeded({ ...recovered, isDryRun, lastIndex: own.lastIndex });
    if (isDryRun) return this.#end(report, context);
    const stored = context.completion<void>((outcome) => {
      return { type: 'ended', outcome: outcome.ok ? report : outcome };
    });
    context.effect(() => forceNextEra(machine, stored));
  }

  #end(outcome: Outcome<RecoveryReport>, context: Context): void {
    const done = this.#activeRecovery?.order.done;
    if (!outcome.ok || outcome.value.isDryRun) this.#activeRecovery = null;
    context.effect(() => done?.(outcome));
  }

  #describeOwnState(): Survivor {
    const { self, directoryId, log, view, offRecords, isLeaseOverdue } = this.#dependencies;
    const { appliedIndex, leader } = log.group();
    const managed = [...view.guests.values()].map(({ name: vm, epoch, state }) => {
      const isFrozen = state === 'fenced' || state === 'outcomeUnknown';
      return { vm, epoch, isFrozen, isParked: !isFrozen && isLeaseOverdue(vm) };
    });
    // A destination that has applied its commit resumes the VM, but lists it only afterwards.
    const arrivingVms = [...view.migrations.values()].flatMap(({ guest: vm, side, phase }) => {
      const entry = log.hasCaughtUp ? log.machine.get(vm) : null;
      const isCommitting = side === 'destination' && phase === 'committing' && !view.guests.has(vm);
      return isCommitting && entry?.owner === self
        ? { vm, epoch: entry.epoch, isFrozen: false }
        : [];
    });
    return {
      host: self,
      directoryId,
      era: log.lastAppliedPoint.era,
      appliedIndex,
      ...log.end(),
      leader,
      linked: [...view.links.keys()],
      isRecovering: this.#activeRecovery?.order.isDryRun === false,
      copies: [...managed, ...arrivingVms],
      ended: offRecords.listEndedVms(),
    };
  }

  #send(peer: string, message: object, context: Context): void {
    context.effect(() => this.#dependencies.send(peer, encodeJsonRecord(message)));
  }
}
