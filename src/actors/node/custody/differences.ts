/** Carries out `dwcp vm resolve`, an operator's decision about a VM that arrived different. */

import type { DifferenceDecision } from '../../../api.ts';
import type { OwnershipAnswer } from '../../../ports/ownership/types.ts';
import {
  type DifferenceMark,
  mayResumeDifferentVm,
} from '../../../protocols/migration/difference.ts';
import { recordKey } from '../../../protocols/migration/types.ts';
import { ownerQuery } from '../../../protocols/ownership/custody.ts';
import { type Completion, DwcpError, failed, type Outcome } from '../../../util/errors.ts';
import { call, runStepsWithoutClock, type Steps } from '../../../util/steps.ts';
import type { GuestTable } from '../guests.ts';
import type { ManagedGuest } from '../managed-guest.ts';
import type {
  DifferenceMessage,
  DifferenceResolved,
  NodeContext,
  Resolution,
  ResolveCommand,
} from '../messages.ts';
import type { NodeActorOptions } from '../options.ts';

/** Short, because an operator is waiting. */
const OWNER_QUERY_TIMEOUT_MS = 5_000;

export class DifferenceResolver {
  readonly #options: NodeActorOptions;
  readonly #guests: GuestTable;

  constructor(options: NodeActorOptions, guests: GuestTable) {
    this.#options = options;
    this.#guests = guests;
  }

  receive(message: DifferenceMessage, context: NodeContext): void {
    switch (message.type) {
      case 'resolveDifference':
        return this.#begin(message, context);
      case 'resumeChecked':
        return this.#resumeIfOwner(message, message.outcome, context);
      case 'differenceResolved':
        return this.#finish(message, context);
    }
  }

  /** Nothing is left to decide about a kept copy whose process has ended. */
  guestExited(name: string, context: NodeContext): void {
    const managed = this.#guests.get(name);
    if (managed?.difference === 'kept' && managed.hasExited)
      this.#discardCopy({ managed, done: () => {} }, context);
  }

  #begin({ guestName: vm, decision, done }: ResolveCommand, context: NodeContext): void {
    const { id: host, ownership } = this.#options;
    const managed = this.#guests.get(vm);
    if (managed === undefined || this.#openDecision(managed) !== decision)
      return context.effect(() => done(failed(nothingToResolveError(vm, host, decision))));
    if (decision === 'discardCopy') return this.#discardCopy({ managed, done }, context);
    const answered = context.completion<OwnershipAnswer>((outcome) => {
      return { type: 'resumeChecked', managed, done, outcome };
    });
    context.effect(() =>
      ownership.propose([ownerQuery(vm, host)], OWNER_QUERY_TIMEOUT_MS, answered),
    );
  }

  /** Any paused VM may be resumed, because its mark is lost if the agent dies before storing it. */
  #openDecision({ guest, difference, migrationId }: ManagedGuest): DifferenceDecision | null {
    if (difference !== null) return difference === 'kept' ? 'discardCopy' : 'resume';
    const isPaused = this.#options.view.guests.get(guest.reference.name)?.state === 'paused';
    return isPaused && migrationId === null ? 'resume' : null;
  }

  #resumeIfOwner(
    { managed, done }: Resolution,
    answer: Outcome<OwnershipAnswer>,
    context: NodeContext,
  ): void {
    if (!answer.ok) return context.effect(() => done(answer));
    const { guest, epoch, difference } = managed;
    const { name } = guest.reference;
    const isUndecided =
      this.#guests.get(name) === managed && this.#openDecision(managed) === 'resume';
    if (!isUndecided || !mayResumeDifferentVm(this.#options.id, epoch, answer.value.vm))
      return context.effect(() => done(failed(notResumableError(name))));
    // The stored mark stays until the VM runs, so a crash leaves the decision open.
    this.#guests.setDifference(managed, null);
    const resumed = this.#completion({ managed, done }, difference, context);
    context.effect(() => (guest.vmm ? guest.vmm.unpause(resumed) : guest.unfreeze(resumed)));
  }

  #discardCopy(resolution: Resolution, context: NodeContext): void {
    const { guest, migrationId } = resolution.managed;
    const { storage } = this.#options;
    // The freeze record goes last, as at the end of any migration.
    function* discard(): Steps<void> {
      yield* call<void>((done) => guest.kill(done));
      yield* call<void>((done) => storage.remove(recordKey('guest', guest.reference.name), done));
      yield* call<void>((done) => storage.remove(recordKey('fence', migrationId ?? ''), done));
    }
    const discarded = this.#completion(resolution, 'kept', context);
    context.effect(() => runStepsWithoutClock(discard(), discarded));
  }

  #completion(
    { managed, done }: Resolution,
    mark: DifferenceMark | null,
    context: NodeContext,
  ): Completion<void> {
    return context.completion((outcome) => {
      return { type: 'differenceResolved', managed, done, mark, outcome };
    });
  }

  #finish({ managed, done, mark, outcome }: DifferenceResolved, context: NodeContext): void {
    const { name } = managed.guest.reference;
    if (this.#guests.get(name) === managed) {
      if (!outcome.ok) this.#guests.setDifference(managed, mark);
      else if (mark === 'kept') this.#guests.forget(name);
      else return this.#guests.storeRecord(managed, done, context);
    }
    context.effect(() => done(outcome));
  }
}

function nothingToResolveError(vm: string, host: string, decision: DifferenceDecision): DwcpError {
  const what =
    decision === 'resume'
      ? `${host} has no paused VM "${vm}"`
      : `${host} keeps no frozen copy of "${vm}" after a difference`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'See which decision is open, and on which host, with: dwcp status --check',
  });
}

function notResumableError(vm: string): DwcpError {
  const what = `"${vm}" was not resumed: it has been stopped, resumed or given to another host`;
  return new DwcpError('ERR_DWCP_NOT_OWNER', what, {
    hint: 'See where it is with: dwcp vm list --all',
  });
}
