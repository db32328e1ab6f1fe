/** `node.eachVm`: keeps the registrations, and ties their handlers to the VMs that come and go. */

import type { DwcpNode } from '../../../api/node.ts';
import type { NodeEvent } from '../../../api.ts';
import { VMS_WITHOUT_AGENT_HINT } from '../../../ports/guard.ts';
import type { PreparationRequest, VmPrepareHandlers } from '../../../ports/preparations.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import type { EmbedderDependencies } from '../dependencies.ts';
import { arrivalCancelledError, VmPreparation } from './preparation.ts';
import { type Registration, validateEachVmOptions } from './registration.ts';
import { EachVmRegistrations, type RegistrationsDependencies } from './registrations.ts';
import {
  type HostStateSources,
  isFrozen,
  type ResidencyDependencies,
  residentGuestOf,
  VmResidency,
} from './residency.ts';
import { HandlerAbortSignals } from './signals.ts';

export class EachVm implements VmPrepareHandlers {
  readonly #hostStateSources: HostStateSources;
  readonly #dependencies: ResidencyDependencies & RegistrationsDependencies;
  readonly #registrations: EachVmRegistrations;
  readonly #preparations = new Map<string, VmPreparation>();
  readonly #residencies = new Map<string, VmResidency>();
  #onException: EmbedderDependencies['onException'] = () => {};
  #lastPreparationId = 0;
  #isWatchingVmEvents = false;
  #isStopped = false;

  constructor(facts: HostStateSources, dependencies: RegistrationsDependencies) {
    const onException: EmbedderDependencies['onException'] = (error) => this.#onException(error);
    this.#hostStateSources = facts;
    this.#dependencies = {
      ...dependencies,
      onException,
      signals: new HandlerAbortSignals(dependencies.scheduler, onException),
    };
    this.#registrations = new EachVmRegistrations(dependencies, (ended) =>
      this.#onUnregistered(ended),
    );
  }

  start({ onException }: EmbedderDependencies): DwcpNode['eachVm'] {
    this.#onException = onException;
    return (options) => this.#register(validateEachVmOptions(options));
  }

  stop(): void {
    this.#isStopped = true;
    this.#dependencies.signals.flush();
    for (const each of this.#preparations.values())
      each.onNodeStopped(closedError('the node has stopped'));
    this.#preparations.clear();
    this.#registrations.endAll();
  }

  isPreparationNeeded(): boolean {
    // A stopping node has lost its registrations, and must not take that for their consent.
    if (this.#isStopped && this.#isWatchingVmEvents) return true;
    if (!this.#dependencies.gate.isOpen || this.#registrations.missingHandlerReason() !== null)
      return true;
    return [...this.#registrations].some(({ prepare }) => prepare);
  }

  prepare(request: PreparationRequest, done: Completion<void>): () => void {
    // The caller stops with the node.
    if (this.#isStopped) return () => {};
    const { vm } = request;
    const preparation = this.#preparationOf(request);
    const attempt = { ...request, done };
    this.#watchVmEvents();
    preparation.join(attempt);
    return () => {
      preparation.removeAttempt(attempt);
      this.#reconcileVm(vm);
    };
  }

  #preparationOf(request: PreparationRequest): VmPreparation {
    const knownPreparation = this.#preparations.get(request.vm);
    if (knownPreparation?.isOver === false) return knownPreparation;
    this.#lastPreparationId += 1;
    const preparation = new VmPreparation(request, {
      self: this.#hostStateSources.self,
      ...this.#dependencies,
      registrations: this.#registrations,
      id: this.#lastPreparationId,
    });
    this.#preparations.set(request.vm, preparation);
    return preparation;
  }

  #register(registration: Registration): () => void {
    if (this.#isStopped) throw closedError('eachVm was called after the node had stopped');
    if (registration.signal?.aborted) return () => {};
    const end = this.#registrations.add(registration);
    this.#watchVmEvents();
    for (const residency of this.#residencies.values()) residency.start(registration);
    return end;
  }

  #onUnregistered(registration: Registration): void {
    const reason = closedError(this.#isStopped ? 'the node has stopped' : 'eachVm has ended');
    for (const preparation of this.#preparations.values()) preparation.onUnregistered(registration);
    for (const residency of this.#residencies.values()) residency.stop(registration, reason);
  }

  #watchVmEvents(): void {
    if (this.#isWatchingVmEvents) return;
    const { view } = this.#hostStateSources;
    this.#isWatchingVmEvents = true;
    view.events$.subscribe((event) => {
      const vm = vmAffectedBy(event);
      if (vm !== null) this.#reconcileVm(vm);
    });
    for (const vm of view.guests.keys()) this.#reconcileVm(vm);
  }

  #reconcileVm(vm: string): void {
    if (this.#isStopped) return;
    const { self, view, ownership } = this.#hostStateSources;
    const guest = residentGuestOf(vm, this.#hostStateSources);
    const residency = this.#residencies.get(vm);
    const entry = ownership.get(vm);
    const isOwner = entry?.owner === self;
    if (residency !== undefined && guest === null) {
      const reason = vmLeftError(vm, self);
      this.#residencies.delete(vm);
      residency.end(reason);
      this.#dropPreparation(vm, reason);
    } else if (
      residency === undefined &&
      guest !== null &&
      !isFrozen(guest, this.#hostStateSources)
    ) {
      // The status learns the epoch of a claim only at the next poll.
      this.#beginResidency(vm, Math.max(guest.epoch, isOwner ? entry.epoch : 0));
    }
    const preparation = this.#preparations.get(vm);
    // The result of an attempt may be unknown. While the VM may still run here, its work is kept.
    const mayStillRunHere = preparation?.hasRunAttempts || isOwner || view.guests.has(vm);
    if (preparation?.isOver || (preparation && !mayStillRunHere))
      this.#dropPreparation(vm, arrivalCancelledError(vm));
  }

  #beginResidency(vm: string, epoch: number): void {
    const residency = new VmResidency(vm, epoch, this.#dependencies);
    this.#residencies.set(vm, residency);
    for (const registration of this.#registrations) residency.start(registration);
  }

  #dropPreparation(vm: string, reason: DwcpError): void {
    this.#preparations.get(vm)?.abort(reason);
    this.#preparations.delete(vm);
  }
}

/** The VM whose stay may begin or end with this event. */
function vmAffectedBy(event: NodeEvent): string | null {
  if (event.type === 'guest') return event.guest;
  if (event.type === 'owner') return event.vm;
  if (event.type !== 'migration') return null;
  const { phase, guest } = event.status;
  return phase === 'failed' || phase === 'cancelled' ? guest : null;
}

function vmLeftError(vm: string, host: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_UNKNOWN', `"${vm}" has left "${host}", or has ended`, {
    hint: 'node.owners() says where the VM is now.',
  });
}

function closedError(what: string): DwcpError {
  return new DwcpError('ERR_DWCP_CLOSED', what, { hint: VMS_WITHOUT_AGENT_HINT });
}
