/**
 * Runs an incoming domain after the commit, with Finish. If Finish gets no answer, the VM may run
 * all the same. So a failure is reported only once QEMU is gone, and claims that the VM never ran
 * (`ERR_DWCP_GUEST_FAILED`) only if Finish was never sent.
 */
import type { DomainState } from '../../ports/libvirt/daemon.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { PhaseMachine, type Transitions } from '../phases.ts';
import type { Machine } from '../vmm/machine.ts';
import type { OperationEffect, OperationInput } from './operations.ts';

export type ArrivalOperation =
  /** Records that Finish may be sent. Fails if QEMU or its job is gone. */
  | 'recordFinishing'
  | 'finish'
  /** Completes with whether the domain still has a job. */
  | 'checkJob'
  | 'readState'
  /** Fails if QEMU is gone, or the agent stops. */
  | 'wait'
  /** Defines the domain, and ends the keeper. */
  | 'settle';

type Input = OperationInput<ArrivalOperation>;
type Effect = OperationEffect<ArrivalOperation>;

const TRANSITIONS: Transitions<ArrivalOperation | 'start'> = {
  start: ['recordFinishing', 'checkJob'],
  recordFinishing: ['finish'],
  finish: ['settle', 'checkJob'],
  checkJob: ['readState', 'wait', 'finish'],
  readState: ['settle', 'wait'],
  wait: ['checkJob'],
  settle: [],
};

/** A job that lasts for this many waits is not being finished by an earlier call. */
const ACTIVE_JOB_POLLS_MAX = 100;
const FINISH_ATTEMPTS_MAX = 3;

export class DomainArrival implements Machine<Input, Effect> {
  readonly #phases = new PhaseMachine<ArrivalOperation | 'start'>(
    'an arrival',
    TRANSITIONS,
    'start',
  );
  readonly #vm: string;
  readonly #mayHaveSentFinish: boolean;
  #activeJobPollCount = 0;
  #finishAttempts = 0;
  #finishError: DwcpError | null = null;

  /** `mayHaveSentFinish`: an earlier agent may have sent Finish. */
  constructor(vm: string, mayHaveSentFinish: boolean) {
    this.#vm = vm;
    this.#mayHaveSentFinish = mayHaveSentFinish;
  }

  step(input: Input): readonly Effect[] {
    if (input.type === 'start') return [this.#begin()];
    return input.type === 'answer' ? [this.#onOperationDone(input.tag, input.outcome)] : [];
  }

  #begin(): Effect {
    return this.#startOperation(this.#mayHaveSentFinish ? 'checkJob' : 'recordFinishing');
  }

  #onOperationDone(operation: ArrivalOperation, outcome: Outcome<unknown>): Effect {
    switch (operation) {
      case 'recordFinishing':
        return outcome.ok ? this.#finish() : { type: 'done', outcome: failed(outcome.error) };
      case 'finish':
        if (!outcome.ok) this.#finishError = outcome.error;
        return this.#startOperation(outcome.ok ? 'settle' : 'checkJob');
      case 'checkJob':
        if (!outcome.ok) return this.#startOperation('wait');
        return outcome.value === true
          ? this.#onJobStillActive()
          : this.#startOperation('readState');
      case 'readState': {
        const isActive = outcome.ok && (outcome.value as DomainState).state !== 'off';
        return this.#startOperation(isActive ? 'settle' : 'wait');
      }
      case 'wait':
        return outcome.ok
          ? this.#startOperation('checkJob')
          : this.#failWithUnknownOutcome(outcome.error);
      case 'settle':
        // The VM has arrived even if it is not defined yet. That is tried again later.
        return { type: 'done', outcome: succeeded(undefined) };
    }
  }

  #onJobStillActive(): Effect {
    this.#activeJobPollCount += 1;
    if (this.#activeJobPollCount <= ACTIVE_JOB_POLLS_MAX) return this.#startOperation('wait');
    if (this.#finishAttempts < FINISH_ATTEMPTS_MAX) return this.#finish();
    return this.#failWithUnknownOutcome(new DwcpError('ERR_DWCP_TIMEOUT', 'its job did not end'));
  }

  #finish(): Effect {
    this.#activeJobPollCount = 0;
    this.#finishAttempts += 1;
    return this.#startOperation('finish');
  }

  #failWithUnknownOutcome(cause: DwcpError): Effect {
    const message = `libvirt did not finish the migration of "${this.#vm}", which may have run for a moment: ${(this.#finishError ?? cause).message}`;
    const hint =
      'The source host still holds the original process, paused. Check with: dwcp status';
    return {
      type: 'done',
      outcome: failed(new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', message, { hint })),
    };
  }

  #startOperation(operation: ArrivalOperation): Effect {
    this.#phases.enter(operation);
    return { type: 'do', operation };
  }
}
