/**
 * Brings one process of a VM under this host's management. The VM is registered in the log before
 * its process starts, so nothing starts without a quorum. What the start was decided on is checked
 * again after that, and after the embedder's `prepare`. If the start fails, the VM is unregistered
 * once its process is gone.
 */

import type { GuestReference } from '../../ports/hypervisor.ts';
import type { Lease } from '../../ports/lease.ts';
import type {
  OwnershipAnswer,
  OwnershipCommand,
  VmOwnership,
} from '../../ports/ownership/types.ts';
import { assert } from '../../util/assert.ts';
import { DwcpError, failed, type Outcome, outcomeOf, succeeded } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import type { StartVerdict, VmStartRecord } from '../ownership/custody.ts';
import { leaseLostError } from '../ownership/guards.ts';
import { PhaseMachine, type Transitions } from '../phases.ts';
import { adoptionPlan, refusalToStartProcess, type StartPlan } from './boot.ts';
import type { HostKnowledge } from './procedure.ts';
import { lastRunEnd } from './restart/wanted.ts';

export interface AdoptedVm {
  readonly name: string;
  /**
   * True if `open` attaches to a running process. That cannot create a second copy, and the process
   * is never killed on failure.
   */
  readonly adoptsProcess?: boolean;
  /**
   * libvirt has the process, so it outlives a crash of this agent during the start. If `open` fails
   * with `ERR_DWCP_OUTCOME_UNKNOWN`, the VM may be running and stays registered.
   */
  readonly isDomain?: boolean;
  /** Absent if no procedure has decided on this start, as for the embedder's `adopt`. */
  readonly plan?: StartPlan;
}

/**
 * When the embedder's program prepares for the VM. That comes `first`, so that a refusal leaves the
 * log as it was. If another host may own the VM, it waits until the log has `registered` it
 * here, so that a mistaken name does not disturb that VM.
 */
export type PreparationStage = 'first' | 'registered';

export type AdoptInput =
  | { readonly type: 'begin'; readonly preparation?: PreparationStage | undefined }
  | { readonly type: 'prepared' | 'rechecked' | 'startRecorded'; readonly outcome: Outcome<void> }
  | { readonly type: 'answered'; readonly outcome: Outcome<OwnershipAnswer> }
  | { readonly type: 'opened'; readonly outcome: Outcome<GuestReference> }
  | { readonly type: 'managed' | 'killed' | 'reregistered'; readonly outcome: Outcome<unknown> };

export type AdoptEffect =
  | { readonly type: 'propose'; readonly command: OwnershipCommand }
  | { readonly type: 'prepare' | 'open' | 'kill' | 'detach' }
  /** Replaces this host's off record of the VM. */
  | { readonly type: 'recordStart'; readonly start: VmStartRecord }
  /** Repeats those checks of the plan that need I/O. */
  | { readonly type: 'recheck'; readonly wasPrepared: boolean }
  /** The process could not be killed, so this host no longer knows that the VM is off. */
  | { readonly type: 'dropOffRecord' }
  | { readonly type: 'manage'; readonly epoch: number }
  | { readonly type: 'unregister'; readonly epoch: number; readonly error: DwcpError }
  /** Unregisters `epoch` and registers the VM again, without waiting in between. */
  | { readonly type: 'reregister'; readonly epoch: number }
  | { readonly type: 'finish'; readonly outcome: Outcome<string> };

type Effects = readonly AdoptEffect[];
type Phase =
  | 'new'
  | 'preparing'
  | 'recordingStart'
  | 'registering'
  | 'renewing'
  | 'rechecking'
  | 'recordingLaunch'
  | 'opening'
  | 'managing'
  | 'reregistering'
  | 'killing'
  | 'ended';

const TRANSITIONS: Transitions<Phase> = {
  new: ['preparing', 'renewing', 'recordingStart', 'registering'],
  preparing: ['renewing', 'recordingStart', 'registering', 'rechecking', 'ended'],
  recordingStart: ['registering'],
  registering: ['renewing', 'preparing', 'rechecking', 'ended'],
  renewing: ['recordingStart', 'registering', 'ended'],
  rechecking: ['recordingLaunch', 'opening', 'ended'],
  recordingLaunch: ['opening', 'ended'],
  opening: ['managing', 'ended'],
  managing: ['reregistering', 'killing', 'ended'],
  reregistering: ['ended'],
  killing: ['ended'],
  ended: [],
};

export class Adopt {
  readonly #adoptedVm: AdoptedVm;
  readonly #knowledge: HostKnowledge;
  readonly #startVerdictFor: (entry: VmOwnership) => StartVerdict;
  readonly #phases = new PhaseMachine<Phase>('an adoption', TRANSITIONS, 'new');
  #preparationStage: PreparationStage | undefined;
  #plan: StartPlan | undefined;
  #wasPreparedByEmbedder = false;
  #hasRetriedRegistration = false;
  #epoch = 0;
  /** No other process of the VM can be running here, so a failure may unregister it again. */
  #isKnownOff = false;
  #openedGuest: GuestReference | null = null;
  #failure: DwcpError | null = null;

  constructor(
    adoptedVm: AdoptedVm,
    knowledge: HostKnowledge,
    startVerdictFor: (entry: VmOwnership) => StartVerdict,
  ) {
    this.#adoptedVm = adoptedVm;
    this.#knowledge = knowledge;
    this.#plan = adoptedVm.plan;
    this.#startVerdictFor = startVerdictFor;
  }

  step(input: AdoptInput): Effects {
    switch (input.type) {
      case 'begin':
        if (!this.#adoptedVm.adoptsProcess && !this.#staysStopped)
          this.#preparationStage = input.preparation;
        return this.#preparationStage === 'first' ? this.#prepare() : this.#register();
      case 'prepared':
        if (!input.outcome.ok) return this.#rollBackAndFail(input.outcome.error);
        // A node that has just started waits for handlers, even if its program has none.
        this.#wasPreparedByEmbedder = this.#knowledge.needsPreparation?.() === true;
        return this.#preparationStage === 'first' ? this.#register() : this.#recheckPlan();
      case 'rechecked':
        return input.outcome.ok ? this.#launch() : this.#rollBackAndFail(input.outcome.error);
      case 'startRecorded':
        // Without this record, a crash can only lead to a refusal.
        if (this.#phases.is('recordingStart')) return this.#proposeRegistration();
        return input.outcome.ok
          ? this.#openUnlessRefused()
          : this.#rollBackAndFail(input.outcome.error);
      case 'answered':
        if (this.#phases.is('registering')) return this.#onRegistered(input.outcome);
        return input.outcome.ok ? this.#register() : this.#finish(input.outcome);
      case 'opened':
        if (!input.outcome.ok) return this.#rollBackAndFail(input.outcome.error);
        this.#openedGuest = input.outcome.value;
        return this.#enter('managing', { type: 'manage', epoch: this.#epoch });
      case 'managed':
        return input.outcome.ok ? this.#onManaged() : this.#detachOrKill(input.outcome.error);
      case 'reregistered':
        // The VM is managed either way, and the node registers a managed VM that has no entry.
        return this.#finish(succeeded(this.#adoptedVm.name));
      case 'killed':
        return this.#onKilled(input.outcome);
    }
  }

  get #staysStopped(): boolean {
    return this.#plan?.type === 'stayStopped';
  }

  get #lease(): Lease | undefined {
    return this.#plan?.type === 'boot' ? this.#plan.ifHeld : undefined;
  }

  #prepare(): Effects {
    // Not earlier, or a host that is catching up with the log would take an old drain for a new one.
    this.#plan ??= adoptionPlan(this.#adoptedVm.name, this.#knowledge);
    return this.#enter('preparing', { type: 'prepare' });
  }

  #recheckPlan(): Effects {
    return this.#enter('rechecking', { type: 'recheck', wasPrepared: this.#wasPreparedByEmbedder });
  }

  /** Only a domain needs this record. The next agent kills an unrecorded process of any other kind. */
  #launch(): Effects {
    if (!this.#adoptedVm.isDomain || !this.#isKnownOff) return this.#openUnlessRefused();
    const start = { stage: 'launching', epoch: this.#epoch } as const;
    return this.#enter('recordingLaunch', { type: 'recordStart', start });
  }

  #openUnlessRefused(): Effects {
    const plan = this.#plan;
    const { name } = this.#adoptedVm;
    const checked = outcomeOf(
      () => plan && refusalToStartProcess(name, plan, this.#knowledge, this.#wasPreparedByEmbedder),
    );
    const refusal = checked.ok ? checked.value : checked.error;
    return refusal ? this.#rollBackAndFail(refusal) : this.#enter('opening', { type: 'open' });
  }

  /** The log may register the VM after this agent has died, so a planned start is recorded first. */
  #register(): Effects {
    const { name, plan } = this.#adoptedVm;
    if (plan === undefined) return this.#proposeRegistration();
    const log = this.#knowledge.log();
    const entry = log.get(name);
    if (entry?.owner !== this.#knowledge.self) {
      const epoch = log.histories.get(name)?.lastEpoch ?? 0;
      const start = { stage: 'registering', epoch } as const;
      return this.#enter('recordingStart', { type: 'recordStart', start });
    }
    // If the last run's `unregister` is under way, registering now would get an unrecorded epoch.
    const hasEnded = !this.#phases.is('renewing') && this.#startVerdictFor(entry) === 'renew';
    return hasEnded ? this.#renew(entry.epoch) : this.#proposeRegistration();
  }

  #proposeRegistration(): Effects {
    const host = this.#knowledge.self;
    const command = { type: 'register', vm: this.#adoptedVm.name, host } as const;
    const flag = this.#staysStopped && ({ staysStopped: true } as const);
    const guard = this.#lease && { ifHeld: this.#lease };
    return this.#enter('registering', {
      type: 'propose',
      command: { ...command, ...flag, ...guard },
    });
  }

  #onRegistered(answered: Outcome<OwnershipAnswer>): Effects {
    const { name: vm, adoptsProcess } = this.#adoptedVm;
    const host = this.#knowledge.self;
    if (this.#lease && answered.ok && !answered.value.ok && answered.value.code === 'leaseLost')
      return this.#onLeaseLost(this.#lease, answered.value.vm);
    const entry = registeredOwnershipOf(vm, host, answered);
    if (!entry.ok) return this.#finish(entry);
    const verdict = this.#startVerdictFor(entry.value);
    this.#epoch = entry.value.epoch;
    this.#isKnownOff = verdict === 'start';
    if (verdict === 'migrating')
      return this.#finish(failed(guestStateError(`"${vm}" is in a migration`)));
    if (verdict === 'start' && this.#preparationStage === 'registered') return this.#prepare();
    if (verdict === 'start' || (verdict === 'mayRun' && adoptsProcess)) return this.#recheckPlan();
    if (verdict === 'mayRun' || this.#hasRetriedRegistration)
      return this.#finish(failed(mayStillRunError(vm, host)));
    this.#hasRetriedRegistration = true;
    return this.#renew(this.#epoch);
  }

  /** The log may have refused only a retry of the registration, and accepted the first attempt. */
  #onLeaseLost(lease: Lease, entry: VmOwnership | null): Effects {
    if (entry?.owner === this.#knowledge.self && entry.by.type === 'registered') {
      this.#epoch = entry.epoch;
      this.#isKnownOff = this.#startVerdictFor(entry) === 'start';
    }
    return this.#rollBackAndFail(leaseLostError(`start "${this.#adoptedVm.name}"`, lease));
  }

  #renew(epoch: number): Effects {
    const host = this.#knowledge.self;
    const command = { type: 'unregister', vm: this.#adoptedVm.name, host, epoch } as const;
    return this.#enter('renewing', { type: 'propose', command });
  }

  /**
   * A release marks its epoch as stopped, so the VM would never fail over or restart in it. The new
   * epoch comes last, so that a failed adoption does not free the name of a running VM.
   */
  #onManaged(): Effects {
    const { name, adoptsProcess, isDomain } = this.#adoptedVm;
    const end = adoptsProcess && !isDomain ? lastRunEnd(name, this.#knowledge) : null;
    return end?.ending === 'stopped' && end.epoch === this.#epoch
      ? this.#enter('reregistering', { type: 'reregister', epoch: this.#epoch })
      : this.#finish(succeeded(name));
  }

  /** Detaches from a process that was already running, or kills one that this adoption started. */
  #detachOrKill(error: DwcpError): Effects {
    const { adoptsProcess, isDomain } = this.#adoptedVm;
    if (adoptsProcess === true) {
      return [
        { type: 'detach' },
        ...(isDomain ? this.#finish(failed(error)) : this.#rollBackAndFail(error)),
      ];
    }
    this.#failure = error;
    return this.#enter('killing', { type: 'kill' });
  }

  #onKilled(killed: Outcome<unknown>): Effects {
    assert(
      this.#failure !== null && this.#openedGuest !== null,
      'only an unmanaged process is killed',
    );
    if (killed.ok) return this.#rollBackAndFail(this.#failure);
    const error = processLeftRunningError(this.#openedGuest, this.#failure, killed.error);
    return [{ type: 'dropOffRecord' }, { type: 'detach' }, ...this.#finish(failed(error))];
  }

  #rollBackAndFail(error: DwcpError): Effects {
    const mayBeRunning = this.#adoptedVm.isDomain && error.code === 'ERR_DWCP_OUTCOME_UNKNOWN';
    if (!this.#isKnownOff || mayBeRunning) return this.#finish(failed(error));
    return [{ type: 'unregister', epoch: this.#epoch, error }, ...this.#finish(failed(error))];
  }

  #finish(outcome: Outcome<string>): Effects {
    return this.#enter('ended', { type: 'finish', outcome });
  }

  #enter(phase: Phase, effect: AdoptEffect): Effects {
    this.#phases.enter(phase);
    return [effect];
  }
}

function registeredOwnershipOf(
  name: string,
  host: string,
  answered: Outcome<OwnershipAnswer>,
): Outcome<VmOwnership> {
  if (!answered.ok) return answered;
  const { value } = answered;
  if (value.ok && value.vm !== null) return succeeded(value.vm);
  const owner = value.vm?.owner;
  if (owner !== undefined && owner !== host) {
    return failed(
      new DwcpError(
        'ERR_DWCP_NOT_OWNER',
        `the VM "${name}" is owned by "${owner}", so this host cannot run a VM of that name`,
        {
          hint: `Choose another name, or migrate the VM from "${owner}". If "${owner}" is dead and powered off: ${shell`dwcp vm claim ${name} --host-is-fenced`}`,
        },
      ),
    );
  }
  return failed(
    new DwcpError(
      'ERR_DWCP_LIMIT',
      `cannot register "${name}": the cluster is at its limit of VMs`,
      {
        hint: 'Stop a VM that is no longer needed.',
        isRetryable: false,
      },
    ),
  );
}

export function guestStateError(message: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_STATE', message, {
    hint: 'See the state of the VM with: dwcp vm list',
  });
}

export function mayStillRunError(vm: string, host: string): DwcpError {
  const what = `"${vm}" may still run on "${host}": the cluster lists the VM on that host, but the agent there has no record of its process and cannot check or stop it`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: `This happens after a data directory was emptied or restored, or after "virsh migrate" to a host outside the cluster. Look for the process on ${host} or that host, and adopt or kill it. Once no process is left: ${shell`dwcp vm stop ${vm} --already-off`}`,
  });
}

export function releasedVmRunsError(vm: string, host: string, pid: number): DwcpError {
  const what = `"${vm}" was released, and is still running on "${host}" as process ${pid}`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: `Shut that process down first. Or manage it again, by running on ${host}: ${shell`dwcp vm adopt ${vm} --qmp SOCKET`}`,
  });
}

export function releasedVmUnmanagedError(vm: string, host: string, pid: number): DwcpError {
  const what = `"${vm}" was released, so dwcp no longer manages its process ${pid} on "${host}"`;
  return new DwcpError('ERR_DWCP_GUEST_UNKNOWN', what, {
    hint: `To stop it, shut its guest down. To manage it again, run on ${host}: ${shell`dwcp vm adopt ${vm} --qmp SOCKET`}`,
  });
}

function processLeftRunningError(
  reference: GuestReference,
  cause: DwcpError,
  killError: DwcpError,
): DwcpError {
  const { name, pid } = reference;
  const what = `${cause.message}; the process of "${name}" (pid ${pid}) could not be killed: ${killError.message}`;
  return new DwcpError(cause.code, what, {
    hint: `Kill that process, and then run: ${shell`dwcp vm stop ${name} --already-off`}`,
    cause,
  });
}
