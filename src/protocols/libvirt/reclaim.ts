/**
 * Undoes a domain's outgoing migration, also one of an earlier agent. The caller must know that this
 * host still owns the VM. QEMU is thawed before the job's connection closes, because libvirtd then
 * asks QEMU a question, and answers nobody until QEMU replies.
 */
import type { DomainState } from '../../ports/libvirt/daemon.ts';
import { failed, type Outcome, succeeded } from '../../util/errors.ts';
import { Phases, type Transitions } from '../phases.ts';
import type { Machine } from '../vmm/machine.ts';
import type { OperationEffect, OperationInput } from './operations.ts';

export type ReclaimOperation =
  | 'thaw'
  | 'abortJob'
  /** Closes the job's connection and ends its keeper, which makes libvirtd end the job. */
  | 'endJob'
  /** Completes with whether the domain still has a job. */
  | 'lookForJob'
  /** Fails if QEMU is gone, or the agent stops. */
  | 'wait'
  | 'readState'
  | 'resume'
  | 'restoreSettings'
  | 'forget';

type Input = OperationInput<ReclaimOperation>;
type Effect = OperationEffect<ReclaimOperation>;

const TRANSITIONS: Transitions<ReclaimOperation | 'start'> = {
  start: ['thaw'],
  thaw: ['abortJob'],
  abortJob: ['endJob'],
  endJob: ['lookForJob'],
  lookForJob: ['wait', 'readState'],
  wait: ['lookForJob'],
  readState: ['resume', 'restoreSettings', 'wait'],
  resume: ['restoreSettings', 'wait'],
  restoreSettings: ['forget', 'wait'],
  forget: [],
};

/** libvirtd refuses a call for a moment while it restarts, or while QEMU cleans up. */
const REFUSALS_MAX = 50;

export class Reclaim implements Machine<Input, Effect> {
  readonly #phases = new Phases<ReclaimOperation | 'start'>('a reclaim', TRANSITIONS, 'start');
  readonly #wasRunning: boolean;
  #refusals = 0;

  /** A VM that did not run before its migration stays paused. */
  constructor(wasRunning: boolean) {
    this.#wasRunning = wasRunning;
  }

  step(input: Input): readonly Effect[] {
    if (input.type === 'start') return [this.#startOperation('thaw')];
    return input.type === 'answer' ? [this.#onOperationDone(input.tag, input.outcome)] : [];
  }

  #onOperationDone(operation: ReclaimOperation, outcome: Outcome<unknown>): Effect {
    // There may be no job to abort.
    if (operation === 'abortJob') return this.#startOperation('endJob');
    if (!outcome.ok) {
      // A stopped libvirtd is awaited without a limit: nothing else can resume the VM.
      if (outcome.error.code !== 'ERR_DWCP_CLOSED') this.#refusals += 1;
      const mayWait = TRANSITIONS[operation].includes('wait') && this.#refusals <= REFUSALS_MAX;
      return mayWait
        ? this.#startOperation('wait')
        : { type: 'done', outcome: failed(outcome.error) };
    }
    switch (operation) {
      case 'thaw':
        return this.#startOperation('abortJob');
      case 'endJob':
      case 'wait':
        return this.#startOperation('lookForJob');
      case 'lookForJob':
        return this.#startOperation(outcome.value === true ? 'wait' : 'readState');
      case 'readState': {
        const isOurs = this.#wasRunning && (outcome.value as DomainState).pausedBy === 'migration';
        return this.#startOperation(isOurs ? 'resume' : 'restoreSettings');
      }
      case 'resume':
        return this.#startOperation('restoreSettings');
      case 'restoreSettings':
        return this.#startOperation('forget');
      case 'forget':
        return { type: 'done', outcome: succeeded(undefined) };
    }
  }

  #startOperation(operation: ReclaimOperation): Effect {
    this.#phases.enter(operation);
    return { type: 'do', operation };
  }
}
