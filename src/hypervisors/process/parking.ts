/** Runs a VM's `ParkingLatch` with the steps of its driver. */
import type { GuestParking } from '../../ports/hypervisor.ts';
import {
  type FreezeKind,
  type ParkingEffect,
  type ParkingInput,
  ParkingLatch,
  type ParkingStep,
  parkedError,
} from '../../protocols/vms/parking.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { call, callWithThrowAsFailure, type Steps } from '../../util/steps.ts';

type Operation = (done: Completion<void>) => void;

/** Each step is idempotent, and goes past the latch. */
export interface ParkingSteps extends Readonly<Record<ParkingStep, Operation>> {
  /** An earlier agent has left a record that it began to park the VM. */
  readonly wasParked: boolean;
  isRestored?(): boolean;
  forget(): void;
  freezeKind(): FreezeKind;
}

export class Parking implements GuestParking {
  readonly #vm: string;
  readonly #latch: ParkingLatch;
  readonly #steps: ParkingSteps;
  readonly #later: (run: () => void) => void;
  readonly #parkWaiters: Completion<void>[] = [];
  readonly #unparkWaiters: Completion<void>[] = [];
  /** The unanswered requests to resume the VM. `hasBegun` is false while they wait for the latch. */
  readonly #resumes = new Set<{ work: Operation; done: Completion<void>; hasBegun: boolean }>();
  /** Each request resumes the VM, so the latest stands for all. */
  #postponedResume: Operation | null = null;
  #wasRunning = true;

  constructor(vm: string, steps: ParkingSteps, later: (run: () => void) => void) {
    this.#vm = vm;
    this.#latch = new ParkingLatch(vm, steps.wasParked);
    this.#steps = steps;
    this.#later = later;
  }

  get isLatched(): boolean {
    return this.#latch.isLatched;
  }

  get isParked(): boolean {
    return this.#latch.isParked;
  }

  get hasPaused(): boolean {
    return this.#latch.hasPaused;
  }

  get isRestored(): boolean {
    return this.isParked && this.#steps.isRestored?.() === true;
  }

  get isSaving(): boolean {
    return this.#latch.isSaving;
  }

  /** For the time in which the latch lets nobody ask the VM. */
  get presumedState(): 'running' | 'paused' {
    return this.#wasRunning && !this.hasPaused ? 'running' : 'paused';
  }

  /** Whether a call may reach the VM. If not, this fails it. */
  admits(done: Completion<never>): boolean {
    if (this.isLatched) this.#later(() => done(failed(parkedError(this.#vm, 'reach'))));
    return !this.isLatched;
  }

  /** For a caller that knows this host to own the VM. Undoes the parking of an earlier agent. */
  *requireUnparked(action: string): Steps<void> {
    if (this.isLatched) throw parkedError(this.#vm, action);
    if (this.isParked) yield* call<void>((done) => this.unpark(done));
  }

  /** Completes once no park is under way. */
  awaitParked(done: Completion<void>): void {
    if (this.#latch.isParking) this.#parkWaiters.push(done);
    else this.#answer([done], succeeded(undefined));
  }

  /** Closes the latch permanently. Throws unless the last park has succeeded. */
  beginSaving(): void {
    if (!this.#latch.isConfirmed)
      throw new DwcpError('ERR_DWCP_GUEST_STATE', 'it has not released its storage');
    this.#send({ type: 'save' });
  }

  park(done: Completion<void>, isSwitchoverRecorded = false): void {
    this.#parkWaiters.push(done);
    const freeze = this.#steps.freezeKind();
    const isExplained = freeze === 'unexplained' && isSwitchoverRecorded;
    this.#send({ type: 'park', freeze: isExplained ? 'drained' : freeze });
  }

  unpark(done: Completion<void>): void {
    this.#unparkWaiters.push(done);
    this.#send({ type: 'unpark' });
  }

  /**
   * Runs `work`, which resumes the VM, after undoing an earlier agent's parking. While the VM is
   * parked, `done` does not wait for it: a migration that cannot end would keep the VM from being killed.
   */
  resume(work: Operation, done: Completion<void>): void {
    this.#resumes.add({ work, done, hasBegun: false });
    this.#send({ type: 'resumeRequested' });
  }

  onPolled(isRunning: boolean): void {
    this.#wasRunning = isRunning;
    if (isRunning) this.#send({ type: 'seenRunning' });
  }

  #send(input: ParkingInput): void {
    for (const effect of this.#latch.step(input)) this.#perform(effect);
  }

  #perform(effect: ParkingEffect): void {
    switch (effect.type) {
      case 'run':
        return callWithThrowAsFailure<void>(
          (done) => this.#steps[effect.step](done),
          (outcome) => this.#later(() => this.#send({ type: 'stepEnded', outcome })),
        );
      case 'parked':
        return this.#answer(this.#parkWaiters.splice(0), effect.outcome);
      case 'unparked':
        return this.#onUnparked(effect.outcome);
      case 'postponeResume':
        this.#postponedResume = [...this.#resumes].at(-1)?.work ?? this.#postponedResume;
        return this.#answerResumes(succeeded(undefined));
      case 'forget':
        return this.#steps.forget();
    }
  }

  #onUnparked(outcome: Outcome<void>): void {
    const waiters = this.#unparkWaiters.splice(0);
    if (!outcome.ok) {
      this.#answerResumes(outcome);
      return this.#answer(waiters, outcome);
    }
    const work = this.#postponedResume;
    const done: Completion<void> = (resumed) => this.#answer(waiters, resumed);
    this.#postponedResume = null;
    if (work === null) done(outcome);
    else this.#resumes.add({ work, done, hasBegun: false });
    for (const request of [...this.#resumes].filter(({ hasBegun }) => !hasBegun)) {
      request.hasBegun = true;
      request.work((resumed) => {
        if (this.#resumes.delete(request)) request.done(resumed);
      });
    }
  }

  #answerResumes(outcome: Outcome<void>): void {
    const waiters = [...this.#resumes].map(({ done }) => done);
    this.#resumes.clear();
    this.#answer(waiters, outcome);
  }

  #answer(waiters: readonly Completion<void>[], outcome: Outcome<void>): void {
    for (const done of waiters) this.#later(() => done(outcome));
  }
}
