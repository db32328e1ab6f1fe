/** Runs the adoptions of this host, one per VM at a time, and gives up VMs that it does not run. */

import type { EventNote } from '../../ports/events.ts';
import type { Ownership } from '../../ports/group/ownership.ts';
import type { Guest } from '../../ports/hypervisor.ts';
import type { VmOwnership } from '../../ports/ownership/types.ts';
import { type StartVerdict, startVerdict } from '../../protocols/ownership/custody.ts';
import {
  Adopt,
  type AdoptEffect,
  type AdoptedVm,
  type AdoptInput,
  guestStateError,
  mayStillRunError,
  type PreparationStage,
  releasedVmRunsError,
} from '../../protocols/vms/adoption.ts';
import type { StartPlan } from '../../protocols/vms/boot.ts';
import type { HostKnowledge } from '../../protocols/vms/procedure.ts';
import { isStopping } from '../../protocols/vms/restart/wanted.ts';
import { assert } from '../../util/assert.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import type { ActorRef } from '../host/system.ts';
import type { VmOffRecords } from '../node/custody/off-records.ts';
import type { NodeMessage } from '../node/messages.ts';
import { mayAlreadyRunError } from '../node/migrations/admission.ts';
import type { KnownCause } from '../view/causes.ts';
import type { NodeView } from '../view/view.ts';
import type { UnregisterGate } from './unregister-gate.ts';

/**
 * How long to wait for the replicated log to register a VM. A leader election takes under a second,
 * but the links between hosts may need several seconds to come up.
 */
const REGISTER_TIMEOUT_MS = 10_000;

export interface StartChecks {
  readonly knowledge: HostKnowledge;
  recheck(vm: string, plan: StartPlan, wasPrepared: boolean, done: Completion<void>): void;
}

export interface AdoptionDependencies {
  readonly host: string;
  readonly ownership: Ownership;
  /** For the commands that unregister a VM. They wait until it has left this host's guard. */
  readonly unregisterGate: Pick<UnregisterGate, 'propose'>;
  readonly node: ActorRef<NodeMessage>;
  readonly view: NodeView;
  readonly offRecords: VmOffRecords;
  /** A function, because what it returns is built on this `VmAdopter`. */
  readonly checks: () => StartChecks;
}

export interface AdoptionCandidate extends AdoptedVm {
  /** Finds or starts the guest. */
  readonly open: (done: Completion<Guest>) => void;
  /** Called every few seconds while the embedder prepares for the VM. */
  readonly onStillPreparing?: () => void;
  /** Default: whoever has asked this host for the start or the adoption. */
  readonly cause?: KnownCause | undefined;
}

/** A VM that this host owns, but neither runs nor is known to have ended or released. */
export interface StrandedVm {
  readonly vm: string;
  /** If not, it was registered for a start that never got as far as a process. */
  readonly mayRun: boolean;
}

interface AdoptionInProgress {
  readonly candidate: AdoptionCandidate;
  readonly core: Adopt;
  readonly done: Completion<string>;
  /** For the cluster's history. */
  readonly event: EventNote;
  guest: Guest | null;
  endEmbedderPreparation?: () => void;
}

export class VmAdopter {
  readonly #dependencies: AdoptionDependencies;
  /** Names with an adoption in progress. A second adoption could undo the first adoption's registration. */
  readonly #vmsBeingAdopted = new Set<string>();

  constructor(dependencies: AdoptionDependencies) {
    this.#dependencies = dependencies;
  }

  /** The VMs that may get a process here at any moment. */
  get opening(): ReadonlySet<string> {
    return this.#vmsBeingAdopted;
  }

  /** Completes with the guest's name once it is managed here. */
  adopt(candidate: AdoptionCandidate, done: Completion<string>): void {
    const { name } = candidate;
    const { host, view, checks } = this.#dependencies;
    const pid = view.unresponsivePidByVm.get(name);
    // Refuse if an unresponsive process of this VM exists here. Registering in the log would not
    // prevent a second copy, because the log already names this host as the owner.
    if (pid !== undefined) return done(failed(mayAlreadyRunError(name, host, pid)));
    if (view.heldStoppedVms.has(name))
      return done(failed(guestStateError(`"${name}" is in a migration`)));
    if (this.#vmsBeingAdopted.has(name) || view.guests.has(name)) {
      return done(failed(guestStateError(`"${name}" is already managed here`)));
    }
    const refusal = candidate.adoptsProcess ? null : this.#releasedVmRefusal(name);
    if (refusal !== null) return done(failed(refusal));
    this.#vmsBeingAdopted.add(name);
    const core = new Adopt(candidate, checks().knowledge, (entry) =>
      this.#startVerdictAfterRegister(entry),
    );
    const preparation = this.#embedderPreparationTime(name);
    const kind = candidate.adoptsProcess ? 'adoption' : 'start';
    const event = { kind, ...(candidate.cause ?? view.causes.of(kind, name)) } as const;
    this.#step({ candidate, core, done, event, guest: null }, { type: 'begin', preparation });
  }

  /** Why a start here would be refused for an earlier process of the VM, or null. */
  earlierProcessRefusal(vm: string): DwcpError | null {
    const { host, ownership, view } = this.#dependencies;
    const pid = view.unresponsivePidByVm.get(vm);
    if (pid !== undefined) return mayAlreadyRunError(vm, host, pid);
    const entry = ownership.get(vm);
    const mayRun = entry?.owner === host && this.#startVerdictOf(entry) === 'mayRun';
    return this.#releasedVmRefusal(vm) ?? (mayRun ? mayStillRunError(vm, host) : null);
  }

  /** Null unless a released process of the VM may still run, and is another than `adoptedPid`. */
  #releasedVmRefusal(vm: string, adoptedPid?: number): DwcpError | null {
    const { host, offRecords } = this.#dependencies;
    const released = offRecords.releasedProcessOf(vm);
    if (released === null || released.pid === adoptedPid) return null;
    return releasedVmRunsError(vm, host, released.pid);
  }

  #embedderPreparationTime(vm: string): PreparationStage | undefined {
    const { host, ownership, view } = this.#dependencies;
    if (!view.embedderPreparations.isPreparationNeeded()) return undefined;
    if (ownership.hasCaughtUp?.() === false) return 'registered';
    return (ownership.get(vm)?.owner ?? host) === host ? 'first' : 'registered';
  }

  /**
   * Frees the name of a VM that this host owns but does not run, so that another host may start it.
   * With `isConfirmedOff` the operator asserts that the VM has no process here, even if this host cannot
   * confirm that.
   */
  giveUpOwnership(vm: string, isConfirmedOff: boolean, done: Completion<unknown>): void {
    const { host, ownership, view } = this.#dependencies;
    const ownershipEntry = ownership.get(vm);
    const mayBeHere =
      this.#vmsBeingAdopted.has(vm) || view.guests.has(vm) || view.unresponsivePidByVm.has(vm);
    if (ownershipEntry === null) return done(succeeded(null));
    if (view.heldStoppedVms.has(vm))
      return done(failed(guestStateError(`"${vm}" is in a migration`)));
    const refusal = this.#releasedVmRefusal(vm);
    if (refusal !== null) return done(failed(refusal));
    const verdict = this.#startVerdictOf(ownershipEntry);
    if (mayBeHere || verdict === 'migrating' || (isConfirmedOff && this.#isArriving(vm))) {
      return done(failed(guestStateError(`"${vm}" may already be running on "${host}"`)));
    }
    if (verdict === 'mayRun' && !isConfirmedOff && ownershipEntry.owner === host) {
      return done(failed(mayStillRunError(vm, host)));
    }
    // Keep a VM of this name from starting until the log answers, because the pending `unregister`
    // would remove the new VM's log entry.
    this.#vmsBeingAdopted.add(vm);
    const event = this.#noteOfGivingUp(vm, isConfirmedOff);
    const command = { type: 'unregister', vm, host, epoch: ownershipEntry.epoch, event } as const;
    const onAnswered: Completion<unknown> = (answered) => {
      this.#vmsBeingAdopted.delete(vm);
      done(answered);
    };
    // The guard waits as long as the VM's storage hangs, and other restarts wait for this call.
    this.#dependencies.unregisterGate.propose([command], null, onAnswered, REGISTER_TIMEOUT_MS);
  }

  /** The log uses `detail` only to close a start that has no result yet. */
  #noteOfGivingUp(vm: string, isConfirmedOff: boolean): EventNote {
    const { offRecords, view } = this.#dependencies;
    const cause = view.causes.find('stop', vm);
    // The agent itself confirms that a domain is off, if its last agent left the launch unfinished.
    const isOwnFinding = cause === undefined && offRecords.unfinishedStartStage(vm) === 'launching';
    return isConfirmedOff && !isOwnFinding
      ? { kind: 'stop', reason: 'it was declared off', ...cause }
      : { detail: 'it was interrupted, because its host or agent went down' };
  }

  strandedVms(): readonly StrandedVm[] {
    const { ownership, offRecords, checks } = this.#dependencies;
    return offRecords.listOwnedVms().flatMap((vm): StrandedVm | [] => {
      const entry = ownership.get(vm);
      const isBusy = this.#vmsBeingAdopted.has(vm) || checks().knowledge.hasProcess(vm);
      if (entry === null || isBusy || this.isMigrating(vm)) return [];
      if (offRecords.get(vm)?.isEnded || offRecords.releasedProcessOf(vm) !== null) return [];
      if (this.#startVerdictOf(entry) === 'mayRun') return { vm, mayRun: true };
      const wasTakenOverToStop = entry.by.type === 'claimed' && isStopping(vm, checks().knowledge);
      const isInterrupted =
        wasTakenOverToStop || (entry.by.type === 'registered' && entry.migration === null);
      return isInterrupted ? { vm, mayRun: false } : [];
    });
  }

  /** As in `DomainKnowledge`. */
  abandonedLaunchEpoch(vm: string): number | null {
    const { offRecords, ownership } = this.#dependencies;
    if (this.#vmsBeingAdopted.has(vm) || offRecords.unfinishedStartStage(vm) !== 'launching')
      return null;
    return ownership.get(vm)?.epoch ?? null;
  }

  /** Whether a migration of the VM from or to this host is under way. */
  isMigrating(vm: string): boolean {
    const { view } = this.#dependencies;
    return (
      view.heldStoppedVms.has(vm) || view.unfinishedMigrations().some(({ guest }) => guest === vm)
    );
  }

  #recheckBeforeStart(
    candidate: AdoptionCandidate,
    wasPrepared: boolean,
    done: Completion<void>,
  ): void {
    const { name, plan } = candidate;
    if (plan === undefined) done(succeeded(undefined));
    else this.#dependencies.checks().recheck(name, plan, wasPrepared, done);
  }

  #step(run: AdoptionInProgress, input: AdoptInput): void {
    for (const effect of run.core.step(input)) this.#perform(run, effect);
  }

  #perform(run: AdoptionInProgress, effect: AdoptEffect): void {
    const { unregisterGate, offRecords, view } = this.#dependencies;
    const { name, onStillPreparing } = run.candidate;
    const step = (input: AdoptInput): void => this.#step(run, input);
    switch (effect.type) {
      case 'prepare':
        run.endEmbedderPreparation = view.embedderPreparations.prepare(
          { vm: name, from: null, onWait: onStillPreparing },
          (outcome) => step({ type: 'prepared', outcome }),
        );
        return;
      case 'propose': {
        const { command } = effect;
        const isStart = command.type === 'register' && !command.staysStopped;
        const noted = isStart ? { ...command, event: run.event } : command;
        return unregisterGate.propose([noted], REGISTER_TIMEOUT_MS, (outcome) =>
          step({ type: 'answered', outcome }),
        );
      }
      case 'recordStart':
        return offRecords.recordStart(name, effect.start, (outcome) =>
          step({ type: 'startRecorded', outcome }),
        );
      case 'recheck':
        return this.#recheckBeforeStart(run.candidate, effect.wasPrepared, (outcome) =>
          step({ type: 'rechecked', outcome }),
        );
      case 'open':
        return run.candidate.open((opened) => {
          if (opened.ok) run.guest = opened.value;
          step({ type: 'opened', outcome: opened.ok ? succeeded(opened.value.reference) : opened });
        });
      case 'manage':
        return this.#handToNodeActor(guestOf(run), effect.epoch, (outcome) =>
          step({ type: 'managed', outcome }),
        );
      case 'kill':
        return guestOf(run).kill((outcome) => step({ type: 'killed', outcome }));
      case 'detach':
        return guestOf(run).detach();
      case 'dropOffRecord':
        return offRecords.drop(name);
      case 'unregister':
        return this.#unregister(name, effect.epoch, effect.error);
      case 'reregister':
        return this.#reregister(run, effect.epoch, (outcome) =>
          step({ type: 'reregistered', outcome }),
        );
      case 'finish':
        this.#vmsBeingAdopted.delete(name);
        run.endEmbedderPreparation?.();
        return run.done(effect.outcome);
    }
  }

  #startVerdictAfterRegister(entry: VmOwnership): StartVerdict {
    if (this.#isArriving(entry.vm)) return 'migrating';
    // An `unregister` for an earlier process may have been applied right after this registration.
    const isCurrent = this.#dependencies.ownership.get(entry.vm)?.epoch === entry.epoch;
    return isCurrent ? this.#startVerdictOf(entry) : 'renew';
  }

  #startVerdictOf(entry: VmOwnership): StartVerdict {
    const { offRecords, ownership, view } = this.#dependencies;
    if (view.vmsExitedInMigration.has(entry.vm)) return 'migrating';
    if (offRecords.unfinishedStartStage(entry.vm) === 'registering') return 'renew';
    return startVerdict(entry, offRecords.get(entry.vm), ownership.history(entry.vm));
  }

  /**
   * Whether the VM is being migrated to this host. The log alone cannot tell, because it names the
   * destination as owner before the destination starts managing the VM.
   */
  #isArriving(vm: string): boolean {
    const open = this.#dependencies.view.unfinishedMigrations();
    return open.some(({ guest, side }) => guest === vm && side === 'destination');
  }

  #handToNodeActor(guest: Guest, epoch: number, done: Completion<string>): void {
    const refusal = this.#releasedVmRefusal(guest.reference.name, guest.reference.pid);
    if (refusal !== null) return done(failed(refusal));
    if (this.#dependencies.node.tell({ type: 'adopt', guest, epoch, done }) === 'accepted') return;
    done(
      failed(
        new DwcpError(
          'ERR_DWCP_CLOSED',
          `the agent of ${this.#dependencies.host} is stopping or overloaded, and cannot take control of the VM "${guest.reference.name}"`,
          { hint: 'Try again once the agent responds: dwcp status' },
        ),
      ),
    );
  }

  /** Both commands leave together, so that the name is free for as short a time as possible. */
  #reregister(
    { candidate, event }: AdoptionInProgress,
    epoch: number,
    done: Completion<unknown>,
  ): void {
    const vm = candidate.name;
    const { host, ownership } = this.#dependencies;
    const unregister = { type: 'unregister', vm, host, epoch } as const;
    ownership.propose(
      [unregister, { type: 'register', vm, host, event }],
      REGISTER_TIMEOUT_MS,
      done,
    );
  }

  /**
   * Removes the VM from the replicated log after a failed adoption. The proposal has no timeout,
   * because the name of a VM that never ran must not stay taken.
   */
  #unregister(vm: string, epoch: number, { message: detail }: DwcpError): void {
    const { host, unregisterGate, offRecords } = this.#dependencies;
    offRecords.ended(vm, epoch);
    const unregister = { type: 'unregister', vm, host, epoch, event: { detail } } as const;
    unregisterGate.propose([unregister], null, () => {});
  }
}

function guestOf({ guest }: AdoptionInProgress): Guest {
  assert(guest !== null, 'the guest was opened');
  return guest;
}
