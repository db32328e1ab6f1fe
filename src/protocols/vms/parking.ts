/**
 * Parks a VM and unparks it. A parked VM is paused and frozen, and has flushed and released its
 * storage, so another host may start it. This is the one latch of every driver: from `park` until
 * `unpark`, even if parking fails, a request to resume the VM is only remembered.
 */
import { assert, unreachable } from '../../util/assert.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { PhaseMachine, type Transitions } from '../phases.ts';

/** The steps of parking in their order, and then those of unparking. One runs at a time. */
export type ParkingStep = 'pause' | 'release' | 'freeze' | 'confirm' | 'reacquire' | 'resume';

type Phase =
  | ParkingStep
  /** Parking has succeeded or failed. */
  | 'held'
  /** The VM's memory is being saved, and its process never runs again. */
  | 'saving'
  | 'free';

const AFTER_UNPARK = ['reacquire', 'free'] as const;
const TRANSITIONS: Transitions<Phase> = {
  free: ['pause', 'freeze', 'held', ...AFTER_UNPARK],
  pause: ['release', 'held', ...AFTER_UNPARK],
  release: ['freeze', 'held', ...AFTER_UNPARK],
  freeze: ['confirm', 'held', ...AFTER_UNPARK],
  confirm: ['held', ...AFTER_UNPARK],
  held: ['pause', 'freeze', 'held', 'saving', ...AFTER_UNPARK],
  saving: [],
  reacquire: ['resume', 'pause', ...AFTER_UNPARK],
  resume: ['pause', ...AFTER_UNPARK],
};

/**
 * - `drained`: dwcp has frozen the process, or has begun to, after its last I/O had ended.
 * - `unexplained`: a signal from outside may have caught it with writes on their way.
 */
export type FreezeKind = 'none' | 'drained' | 'unexplained';

export type ParkingInput =
  | { readonly type: 'park'; readonly freeze: FreezeKind }
  | { readonly type: 'unpark' }
  /** The log has confirmed this host as owner, or a migration has been aborted. */
  | { readonly type: 'resumeRequested' }
  | { readonly type: 'seenRunning' }
  /** Only while `isConfirmed`. */
  | { readonly type: 'save' }
  | { readonly type: 'stepEnded'; readonly outcome: Outcome<void> };

export type ParkingEffect =
  | { readonly type: 'run'; readonly step: ParkingStep }
  /** Answers every pending `park`, or every pending `unpark`. */
  | { readonly type: 'parked' | 'unparked'; readonly outcome: Outcome<void> }
  /** Answers the pending requests to resume the VM, and keeps them for `unparked`. */
  | { readonly type: 'postponeResume' }
  /** Deletes what tells the next agent that the VM is parked. */
  | { readonly type: 'forget' };

type Effects = readonly ParkingEffect[];

export class ParkingLatch {
  readonly #vm: string;
  readonly #phases: PhaseMachine<Phase>;
  #isParkWanted = false;
  /** Parking has touched the VM. One that a migration froze stays the migration's to thaw. */
  #mustUndo: boolean;
  #hasPaused: boolean;
  #hasLastParkSucceeded = false;

  /** `wasParked` means that an earlier agent has begun to park the VM. */
  constructor(vm: string, wasParked: boolean) {
    this.#vm = vm;
    this.#mustUndo = wasParked;
    this.#hasPaused = wasParked;
    this.#phases = new PhaseMachine<Phase>(`the parking of "${vm}"`, TRANSITIONS, 'free');
  }

  /** While it is, nothing but the steps may thaw the VM or send it a command. */
  get isLatched(): boolean {
    return !this.#phases.is('free');
  }

  /** Also true for a VM that an earlier agent parked, or that could not be unparked. */
  get isParked(): boolean {
    return this.isLatched || this.#mustUndo;
  }

  /** False for a parked VM whose pause has not ended, or has failed. That one may still run. */
  get hasPaused(): boolean {
    return this.#hasPaused;
  }

  /** Every step of parking has succeeded, so the VM's memory agrees with what its storage has. */
  get isConfirmed(): boolean {
    return this.#phases.is('held') && this.#hasLastParkSucceeded;
  }

  get isParking(): boolean {
    return this.#isParkWanted && !this.#phases.is('held', 'saving');
  }

  get isSaving(): boolean {
    return this.#phases.is('saving');
  }

  step(input: ParkingInput): Effects {
    if (this.isSaving) return this.#refuseWhileSaving(input);
    switch (input.type) {
      case 'save':
        assert(this.isConfirmed, 'only a parked VM is saved');
        this.#phases.enter('saving');
        return [];
      case 'park':
        return this.#park(input.freeze);
      case 'unpark':
        return this.#unpark();
      case 'resumeRequested':
        return this.#isParkWanted ? [{ type: 'postponeResume' }] : this.#unpark();
      case 'seenRunning':
        return this.isLatched ? [] : this.#forget();
      case 'stepEnded':
        return this.#isParkWanted
          ? this.#continueParking(input.outcome)
          : this.#continueUnparking(input.outcome);
      default:
        return unreachable(input);
    }
  }

  #refuseWhileSaving({ type }: ParkingInput): Effects {
    const what = `"${this.#vm}" is being saved, because its host is shutting down`;
    const outcome = failed(new DwcpError('ERR_DWCP_GUEST_STATE', what));
    if (type === 'resumeRequested') return [{ type: 'postponeResume' }];
    if (type === 'park') return [{ type: 'parked', outcome }];
    return type === 'unpark' ? [{ type: 'unparked', outcome }] : [];
  }

  #park(freeze: FreezeKind): Effects {
    this.#hasLastParkSucceeded = false;
    this.#isParkWanted = true;
    const overtaken = [
      { type: 'postponeResume' },
      { type: 'unparked', outcome: failed(parkedError(this.#vm, 'resume')) },
    ] as const;
    if (!this.#phases.is('free', 'held')) return overtaken;
    if (freeze !== 'unexplained')
      return [...overtaken, ...this.#run(freeze === 'drained' ? 'freeze' : 'pause')];
    // It is not thawed, because whoever stopped it may count on that. The guard discards its writes.
    this.#phases.enter('held');
    const what = `cannot park "${this.#vm}": a signal from outside dwcp has stopped its process`;
    const outcome = failed(new DwcpError('ERR_DWCP_GUEST_STATE', what));
    return [...overtaken, { type: 'parked', outcome }];
  }

  #unpark(): Effects {
    this.#isParkWanted = false;
    const what = `"${this.#vm}" may run again, and was not parked`;
    const outcome = failed(new DwcpError('ERR_DWCP_CANCELLED', what));
    const next = this.#phases.is('free', 'held') ? this.#undo() : [];
    return [{ type: 'parked', outcome }, ...next];
  }

  #continueParking(outcome: Outcome<void>): Effects {
    if (this.#phases.is('reacquire', 'resume')) return this.#run('pause');
    if (outcome.ok && this.#phases.is('pause')) return this.#run('release');
    if (outcome.ok && this.#phases.is('release')) return this.#run('freeze');
    if (outcome.ok && this.#phases.is('freeze')) return this.#run('confirm');
    this.#hasLastParkSucceeded = outcome.ok;
    this.#phases.enter('held');
    return [{ type: 'parked', outcome }];
  }

  #continueUnparking(outcome: Outcome<void>): Effects {
    if (!this.#phases.is('reacquire', 'resume')) return this.#undo();
    // A timeout is no refusal: QEMU waits as long as its storage does, which may return last.
    if (!outcome.ok)
      return outcome.error.code === 'ERR_DWCP_TIMEOUT'
        ? this.#run('reacquire')
        : this.#lift(outcome);
    if (this.#phases.is('reacquire')) return this.#run('resume');
    return [...this.#forget(), ...this.#lift(outcome)];
  }

  #undo(): Effects {
    return this.#mustUndo ? this.#run('reacquire') : this.#lift(succeeded(undefined));
  }

  #run(step: ParkingStep): Effects {
    this.#hasPaused ||= step === 'release' || step === 'freeze';
    this.#mustUndo ||= step === 'pause';
    this.#phases.enter(step);
    return [{ type: 'run', step }];
  }

  #forget(): Effects {
    this.#hasPaused = false;
    if (!this.#mustUndo) return [];
    this.#mustUndo = false;
    return [{ type: 'forget' }];
  }

  #lift(outcome: Outcome<void>): Effects {
    this.#phases.enter('free');
    this.#hasPaused &&= this.#mustUndo;
    return [{ type: 'unparked', outcome }];
  }
}

/** `action` is what cannot be done to the VM, such as "migrate". */
export function parkedError(vm: string, action: string): DwcpError {
  const what = `cannot ${action} "${vm}": its host cannot renew its lease`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'It is paused meanwhile, and continues once its host reaches a quorum, unless it has failed over by then.',
  });
}
