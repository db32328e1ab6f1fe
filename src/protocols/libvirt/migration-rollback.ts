/**
 * Undoes a domain's outgoing migration, also one of an earlier agent. The caller must know that this
 * host still owns the VM. QEMU is thawed before the job's connection closes, because libvirtd then
 * asks QEMU a question, and answers nobody until QEMU replies.
 */
import type { DomainState } from '../../ports/libvirt/daemon.ts';
import { failed, type Outcome, succeeded } from '../../util/errors.ts';
import { PhaseMachine, type Transitions } from '../phases.ts';
import type { Machine } from '../vmm/machine.ts';
import type { OperationEffect, OperationInput } from './operations.ts';

export type RollbackOperation =
  | 'thaw'
  | 'abortJob'
  /** Closes the job's connection and ends its keeper, which makes libvirtd end the job. */
  | 'endJob'
  /** Completes with whether the domain still has a job. */
  | 'checkJob'
  /** Fails if QEMU is gone, or the agent stops. */
  | 'wait'
  | 'readState'
  | 'resume'
  /** Sends `cont`, because libvirt refuses to resume a domain that sleeps. It sleeps on. */
  | 'resumeAsleep'
  /** Pauses the VM again, because libvirt resumes it when Perform fails. */
  | 'suspend'
  | 'restoreSettings'
  | 'forget';

type Input = OperationInput<RollbackOperation>;
type Effect = OperationEffect<RollbackOperation>;

const TRANSITIONS: Transitions<RollbackOperation | 'start'> = {
  start: ['thaw'],
  thaw: ['abortJob'],
  abortJob: ['endJob'],
  endJob: ['checkJob'],
  checkJob: ['wait', 'readState'],
  wait: ['checkJob'],
  readState: ['resume', 'resumeAsleep', 'suspend', 'restoreSettings', 'wait'],
  suspend: ['restoreSettings', 'wait'],
  resumeAsleep: ['restoreSettings', 'wait'],
  resume: ['restoreSettings', 'wait'],
  restoreSettings: ['forget', 'wait'],
  forget: [],
};

/** libvirtd refuses a call for a moment while it restarts, or while QEMU cleans up. */
const LIBVIRT_REFUSALS_MAX = 50;

export class MigrationRollback implements Machine<Input, Effect> {
  readonly #phases = new PhaseMachine<RollbackOperation | 'start'>(
    'a reclaim',
    TRANSITIONS,
    'start',
  );
  readonly #wasRunning: boolean;
  readonly #isSuspended: boolean;
  #refusedCallCount = 0;

  /** A VM that did not run before its migration stays paused, as does one that an operator suspended during it. */
  constructor(wasRunning: boolean, isSuspended = false) {
    this.#isSuspended = isSuspended;
    this.#wasRunning = wasRunning;
  }

  step(input: Input): readonly Effect[] {
    if (input.type === 'start') return [this.#startOperation('thaw')];
    return input.type === 'answer' ? [this.#onOperationDone(input.tag, input.outcome)] : [];
  }

  #onOperationDone(operation: RollbackOperation, outcome: Outcome<unknown>): Effect {
    // There may be no job to abort.
    if (operation === 'abortJob') return this.#startOperation('endJob');
    if (!outcome.ok) {
      // A stopped libvirtd is awaited without a limit: nothing else can resume the VM.
      if (outcome.error.code !== 'ERR_DWCP_CLOSED') this.#refusedCallCount += 1;
      const mayWait =
        TRANSITIONS[operation].includes('wait') && this.#refusedCallCount <= LIBVIRT_REFUSALS_MAX;
      return mayWait
        ? this.#startOperation('wait')
        : { type: 'done', outcome: failed(outcome.error) };
    }
    switch (operation) {
      case 'thaw':
        return this.#startOperation('abortJob');
      case 'endJob':
      case 'wait':
        return this.#startOperation('checkJob');
      case 'checkJob':
        return this.#startOperation(outcome.value === true ? 'wait' : 'readState');
      case 'readState': {
        const { state, pausedBy } = outcome.value as DomainState;
        if (this.#isSuspended)
          return this.#startOperation(state === 'running' ? 'suspend' : 'restoreSettings');
        if (this.#wasRunning && state === 'asleep') return this.#startOperation('resumeAsleep');
        const shouldResume = this.#wasRunning && pausedBy === 'migration';
        return this.#startOperation(shouldResume ? 'resume' : 'restoreSettings');
      }
      case 'resume':
      case 'resumeAsleep':
      case 'suspend':
        return this.#startOperation('restoreSettings');
      case 'restoreSettings':
        return this.#startOperation('forget');
      case 'forget':
        return { type: 'done', outcome: succeeded(undefined) };
    }
  }

  #startOperation(operation: RollbackOperation): Effect {
    this.#phases.enter(operation);
    return { type: 'do', operation };
  }
}
