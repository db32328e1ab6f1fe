/**
 * Slows a VM on either data path. QEMU's auto-converge reacts only to pages that QEMU sends itself,
 * and cannot be turned on or off during a migration. The throttle is a lease that must be renewed,
 * so it does not outlast an agent that hangs.
 */
import { THROTTLE_LEASE_MS, type Throttle } from '../../../ports/vmm/process.ts';
import { DwcpError, type Outcome } from '../../../util/errors.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';
import { listOf, numberOrNull } from '../answers.ts';
import { execute, type QemuProcessEffect } from '../machine.ts';
import { requestFailed, requestSucceeded, type SourceReport } from './requests.ts';

type Phase = 'off' | 'findingVcpus' | 'applying' | 'on' | 'lifted';

const TRANSITIONS: Transitions<Phase> = {
  off: ['findingVcpus', 'lifted'],
  findingVcpus: ['applying', 'off', 'lifted'],
  applying: ['on', 'off', 'lifted'],
  on: ['applying', 'off', 'lifted'],
  lifted: [],
};

/** `renewal` tags the timer, and the answer that nobody waits for: the next renewal tries again. */
export type ThrottleTag = 'throttle' | 'renewal';

export type ThrottleEffect =
  | ({ readonly type: 'throttle'; readonly tag: ThrottleTag } & Throttle)
  | { readonly type: 'liftThrottle' };

type Effects = readonly (ThrottleEffect | QemuProcessEffect<ThrottleTag> | SourceReport)[];

const SET_RENEWAL_TIMER = {
  type: 'setTimer',
  tag: 'renewal',
  afterMs: THROTTLE_LEASE_MS / 5,
} as const;
const LIFT_THROTTLE: Effects = [{ type: 'cancelTimer', tag: 'renewal' }, { type: 'liftThrottle' }];

export class VcpuThrottle {
  readonly #phases = new PhaseMachine<Phase>('the throttle', TRANSITIONS, 'off');
  #vcpuThreadIds: readonly number[] = [];
  #percent = 0;

  get isOn(): boolean {
    return this.#phases.is('on');
  }

  /** 0 lets the VM run at full speed until the next call. A lower value succeeds at once. */
  set(percent: number): Effects {
    // QEMU may pause the VM by itself just before a request arrives, or is answered.
    if (this.#phases.is('lifted')) return [requestSucceeded('throttle')];
    if (percent === 0) {
      if (this.#phases.is('on')) this.#phases.enter('off');
      return [...LIFT_THROTTLE, requestSucceeded('throttle')];
    }
    const isEased = percent < this.#percent;
    this.#percent = percent;
    if (this.#phases.is('on'))
      return isEased
        ? [this.#throttleEffect('renewal'), requestSucceeded('throttle')]
        : this.#apply();
    this.#phases.enter('findingVcpus');
    return [execute('throttle', 'query-cpus-fast')];
  }

  onReply(outcome: Outcome<unknown>): Effects {
    if (this.#phases.is('lifted')) return [requestSucceeded('throttle')];
    if (!outcome.ok) return this.#fail(outcome.error);
    if (this.#phases.is('applying')) {
      this.#phases.enter('on');
      return [SET_RENEWAL_TIMER, requestSucceeded('throttle')];
    }
    // Without KVM, several vCPUs may share a thread.
    const threads = listOf(outcome.value).flatMap((cpu) => numberOrNull(cpu['thread-id']) ?? []);
    this.#vcpuThreadIds = [...new Set(threads)];
    return threads.length > 0 ? this.#apply() : this.#fail(noVcpuThreadsError());
  }

  renew(): Effects {
    return this.#phases.is('on') ? [SET_RENEWAL_TIMER, this.#throttleEffect('renewal')] : [];
  }

  /** Lets the VM run at full speed for the rest of this migration. Idempotent. */
  lift(): Effects {
    if (this.#phases.is('lifted')) return [];
    const wasOff = this.#phases.is('off');
    this.#phases.enter('lifted');
    return wasOff ? [] : LIFT_THROTTLE;
  }

  #apply(): Effects {
    this.#phases.enter('applying');
    return [this.#throttleEffect('throttle')];
  }

  #throttleEffect(tag: ThrottleTag): ThrottleEffect {
    return { type: 'throttle', tag, threads: this.#vcpuThreadIds, percent: this.#percent };
  }

  #fail(error: DwcpError): Effects {
    this.#phases.enter('off');
    return [...LIFT_THROTTLE, requestFailed('throttle', error)];
  }
}

function noVcpuThreadsError(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_UNSUPPORTED',
    'cannot throttle the VM: QEMU lists no vCPU thread',
    {
      hint: 'Please report this with the QEMU version.',
    },
  );
}
