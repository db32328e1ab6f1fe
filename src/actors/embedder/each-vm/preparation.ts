/**
 * The `prepare` handlers' work for one VM, from their calls until their signals are aborted. All
 * attempts to run the VM here share it, such as a failover and the boot within it.
 */
import type { PreparationRequest } from '../../../ports/preparations.ts';
import { embedderRefusalError } from '../../../protocols/vms/preparation.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../util/errors.ts';
import { describeThrown } from '../actors/codec.ts';
import type { Scheduler } from '../actors/scheduler.ts';
import type { StartupGate } from '../startup-gate.ts';
import type { Registration } from './registration.ts';
import type { EachVmRegistrations } from './registrations.ts';
import type { HandlerAbortSignals } from './signals.ts';

export interface PreparationDependencies {
  readonly self: string;
  readonly scheduler: Scheduler;
  readonly signals: HandlerAbortSignals;
  readonly gate: StartupGate;
  readonly registrations: EachVmRegistrations;
  /** Unique on this node, and names the timers. */
  readonly id: number;
}

export interface PreparationAttempt extends PreparationRequest {
  readonly done: Completion<void>;
}

const WAIT_REPORT_INTERVAL_US = 3_000_000;
/** Longer than one restart of an actor shuts the gate. Repeated crashes could keep it shut. */
const STARTUP_GATE_WAIT_MAX_US = 15_000_000;

export class VmPreparation {
  readonly #vm: string;
  readonly #sourceHost: string | null;
  readonly #dependencies: PreparationDependencies;
  readonly #abortController: AbortController;
  readonly #attempts = new Set<PreparationAttempt>();
  /** The attempts that have no answer yet. */
  readonly #waitingAttempts = new Set<PreparationAttempt>();
  readonly #calledRegistrations = new Set<Registration>();
  /** The timer of each handler that has not settled. */
  readonly #pendingHandlerTimers = new Map<Registration, string>();
  /** How long the waiting attempts have spent at the gate, in steps of one report. */
  #startupGateWaitedUs = 0;
  #isOver = false;
  #wasVmAccepted = false;

  constructor({ vm, from }: PreparationRequest, dependencies: PreparationDependencies) {
    this.#vm = vm;
    this.#sourceHost = from;
    this.#dependencies = dependencies;
    this.#abortController = dependencies.signals.create(vm);
  }

  get isOver(): boolean {
    return this.#isOver;
  }

  get hasRunAttempts(): boolean {
    return this.#attempts.size > 0;
  }

  join(attempt: PreparationAttempt): void {
    this.#attempts.add(attempt);
    this.#waitingAttempts.add(attempt);
    if (this.#waitingAttempts.size === 1) this.#scheduleWaitReport();
    this.#advanceLater();
  }

  removeAttempt(attempt: PreparationAttempt): void {
    this.#attempts.delete(attempt);
    if (!this.#waitingAttempts.delete(attempt)) return;
    const error = arrivalCancelledError(this.#vm);
    this.#dependencies.scheduler.defer(() => attempt.done(failed(error)));
    if (!this.hasRunAttempts) this.abort(error);
  }

  /** Fails the attempts that still wait, and has the handlers undo their work. */
  abort(reason: DwcpError): void {
    if (this.#isOver) return;
    const waiting = this.#end();
    this.#dependencies.signals.abortLater(this.#abortController, reason);
    this.#dependencies.scheduler.defer(() => {
      for (const { done } of waiting) done(failed(reason));
    });
  }

  /** Nobody would report the result of that handler, and an unknown result is no consent. */
  onUnregistered(registration: Registration): void {
    if (this.#pendingHandlerTimers.has(registration))
      this.#refuse('eachVm ended while prepare was running');
  }

  /** A VM that was accepted may be running, or may still arrive under the next node. */
  onNodeStopped(reason: DwcpError): void {
    this.#end();
    if (!this.#wasVmAccepted) this.#abortController.abort(reason);
  }

  #end(): readonly PreparationAttempt[] {
    this.#isOver = true;
    for (const timer of this.#pendingHandlerTimers.values())
      this.#dependencies.scheduler.cancelTimer(timer);
    this.#pendingHandlerTimers.clear();
    return this.#takeWaitingAttempts();
  }

  #takeWaitingAttempts(): readonly PreparationAttempt[] {
    const waiting = [...this.#waitingAttempts];
    this.#waitingAttempts.clear();
    this.#startupGateWaitedUs = 0;
    this.#dependencies.scheduler.cancelTimer(`preparing ${this.#dependencies.id}`);
    return waiting;
  }

  #advanceLater(): void {
    const { gate, scheduler } = this.#dependencies;
    gate.whenOpen(() => scheduler.defer(() => this.#advance()));
  }

  /** Also calls the handlers that were registered while the others ran. */
  #advance(): void {
    if (!this.#dependencies.gate.isOpen) return this.#advanceLater();
    const missingHandlerReason = this.#dependencies.registrations.missingHandlerReason();
    if (missingHandlerReason !== null && this.#waitingAttempts.size > 0)
      return this.#refuse(missingHandlerReason);
    for (const registration of this.#dependencies.registrations) {
      if (this.#waitingAttempts.size === 0) return;
      if (registration.prepare && !this.#calledRegistrations.has(registration))
        void this.#callPrepareHandler(registration);
    }
    if (this.#pendingHandlerTimers.size > 0 || this.#waitingAttempts.size === 0) return;
    this.#wasVmAccepted = true;
    for (const { done } of this.#takeWaitingAttempts()) done(succeeded(undefined));
  }

  async #callPrepareHandler(registration: Registration): Promise<void> {
    const { scheduler, id } = this.#dependencies;
    const { prepare, prepareTimeoutMs } = registration;
    const timer = `prepare ${id} ${this.#calledRegistrations.size}`;
    this.#calledRegistrations.add(registration);
    this.#pendingHandlerTimers.set(registration, timer);
    scheduler.setTimer(timer, prepareTimeoutMs * 1000, () => {
      if (this.#pendingHandlerTimers.has(registration))
        this.#refuse(`prepare did not finish within ${prepareTimeoutMs} ms`);
    });
    try {
      await prepare?.({
        vm: this.#vm,
        from: this.#sourceHost,
        signal: this.#abortController.signal,
      });
    } catch (thrown) {
      return this.#refuse(describeThrown(thrown), thrown);
    }
    if (!this.#pendingHandlerTimers.delete(registration)) return;
    scheduler.cancelTimer(timer);
    this.#advanceLater();
  }

  #refuse(why: string, cause?: unknown): void {
    this.abort(embedderRefusalError(this.#vm, this.#dependencies.self, why, cause));
  }

  #scheduleWaitReport(): void {
    const { scheduler, registrations, id } = this.#dependencies;
    scheduler.setTimer(`preparing ${id}`, WAIT_REPORT_INTERVAL_US, () => {
      if (this.#waitingAttempts.size === 0) return;
      if (this.#pendingHandlerTimers.size === 0)
        this.#startupGateWaitedUs += WAIT_REPORT_INTERVAL_US;
      if (this.#startupGateWaitedUs >= STARTUP_GATE_WAIT_MAX_US)
        return this.#refuse(registrations.missingHandlerReason() ?? 'it is still starting');
      this.#scheduleWaitReport();
      for (const { onWait } of this.#waitingAttempts) onWait?.();
    });
  }
}

export function arrivalCancelledError(vm: string): DwcpError {
  return new DwcpError('ERR_DWCP_CANCELLED', `"${vm}" does not come to this host after all`, {
    hint: 'Its migration or start was cancelled, or has failed.',
  });
}
