/** This host's part in starting or stopping a VM, whichever agent received the command. */

import { STOPPED_WITHOUT_PROCESS } from '../../ports/ownership/wanted.ts';
import { assert } from '../../util/assert.ts';
import { DwcpError } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import { hasTiesAcrossHosts } from '../placement/affinity.ts';
import type { Cluster } from '../placement/cluster.ts';
import { CheckBoot } from './admission.ts';
import { bootAction } from './boot.ts';
import { contestedHostRefusal, hostTakenError } from './concurrent-starts.ts';
import { GuardDomain } from './domains/guard.ts';
import { ReconcileDomain } from './domains/reconcile.ts';
import { LOCAL_LOG_APPLY_TIMEOUT_MS } from './errors.ts';
import { GuardedStop } from './guarded-stop.ts';
import { withConsent } from './lost-state.ts';
import {
  type BootAction,
  type BootRequest,
  type FindWritersRequest,
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  trustsPeers,
  type VmEffects,
  type VmInput,
  type VmProcedureCore,
  type VmRequest,
} from './procedure.ts';
import { Restart } from './restart/restart.ts';
import { mayStillRun, wouldStopChangeState } from './restart/wanted.ts';
import { Resume } from './resume.ts';
import { AttestFencing, DropHeldCopies, FenceForPeer, Takeover } from './takeover.ts';

/**
 * Under PBFT, a single host must not be able to start or stop a VM on another. Returns null if the
 * request may be served.
 */
export function untrustedPeerRefusal(
  { type, vm }: VmRequest | FindWritersRequest,
  knowledge: HostKnowledge,
): DwcpError | null {
  const isVerifiedLocally =
    type === 'admit' || type === 'inherit' || type === 'vouch' || type === 'dropCopies';
  if (isVerifiedLocally || trustsPeers(knowledge)) return null;
  const what = `"${knowledge.self}" accepts no requests from other hosts while the cluster runs pbft (Byzantine fault tolerance), so that one compromised host cannot start or stop VMs on another`;
  // A start that needs the name back cannot simply run here, because the disks may be elsewhere.
  const hint =
    type === 'giveUp'
      ? `The cluster lists "${vm}" on ${knowledge.self}. To start it elsewhere, look for its process on ${knowledge.self}, and adopt or kill it. Once no process is left, run there: ${shell`dwcp vm stop ${vm} --already-off`}`
      : `Run the command through the agent of ${knowledge.self}.`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint });
}

export function procedureFor(
  request: VmRequest,
  knowledge: HostKnowledge,
): VmProcedureCore<unknown> {
  switch (request.type) {
    case 'admit':
      return new CheckBoot(request.vm, knowledge, request);
    case 'start':
      return new Boot(request, knowledge);
    case 'restart':
      return new Restart(request.vm, knowledge);
    case 'resume':
      return new Resume(request.vm, knowledge, request.epoch);
    case 'guard':
      return new GuardDomain(request, knowledge);
    case 'follow':
      return new ReconcileDomain(request.vm, knowledge);
    case 'inherit':
      return new Takeover(request.vm, knowledge);
    case 'fence':
      return new FenceForPeer(request.vm, knowledge);
    case 'vouch':
      return new AttestFencing(request.vm, request.heir, knowledge);
    case 'dropCopies':
      return new DropHeldCopies(request.vm, knowledge);
    case 'stop':
    case 'alreadyOff':
      return request.ifHeld
        ? new GuardedStop(request, knowledge)
        : new VmShutdown(request, knowledge);
    case 'giveUp':
      return new VmShutdown(request, knowledge);
  }
}

type BootPhase = 'catchingUp' | 'reserving' | 'booting';

const BOOT_TRANSITIONS: ProcedureTransitions<BootPhase> = {
  new: ['catchingUp'],
  catchingUp: ['reserving', 'booting', 'ended'],
  reserving: ['booting', 'ended'],
  booting: ['ended'],
  ended: [],
};

/**
 * Boots a VM on this host. It first catches up with the replicated log, so that the VM does not
 * boot from a definition or from disks that were replaced before the request. Other VMs may have
 * come since the host was chosen, so it judges the placement again.
 */
class Boot extends Procedure<BootPhase, void> {
  readonly #request: BootRequest;
  #action: BootAction | null = null;

  constructor(request: BootRequest, knowledge: HostKnowledge) {
    super(request.vm, knowledge, BOOT_TRANSITIONS);
    this.#request = request;
  }

  protected advance(phase: BootPhase | 'new', input: VmInput): VmEffects<void> {
    const { vm, knowledge } = this;
    switch (phase) {
      case 'new':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp': {
        const spec = knowledge.bootSpec(vm, knowledge.self);
        if (!spec.ok) return this.fail(spec.error);
        const refusal = this.#refusalByOwnVms();
        if (refusal !== null) return this.fail(refusal);
        this.#action = {
          ...bootAction(vm, withConsent(spec.value, this.#request), knowledge),
          ...(this.#request.ifHeld && { ifHeld: this.#request.ifHeld }),
          isCancellableByStop: wouldStopChangeState(vm, knowledge),
        };
        return this.#dependsOnOtherHosts()
          ? this.enter('reserving', { type: 'reserve', spec: spec.value })
          : this.enter('booting', this.#action);
      }
      case 'reserving': {
        assert(input.type === 'surveyed' && this.#action !== null, 'a reservation is a survey');
        const refusal = this.#refusalIn(input.cluster);
        return refusal === null ? this.enter('booting', this.#action) : this.fail(refusal);
      }
      case 'booting':
        return this.succeed();
    }
  }

  #refusalByOwnVms(): DwcpError | null {
    const { self, ownFacts, rules } = this.knowledge;
    const { vmCountMax = Number.POSITIVE_INFINITY } = this.#request;
    const own = ownFacts();
    if (own.vms.length > vmCountMax) return hostTakenError(this.vm, self, 'it has other VMs now');
    const localRules = this.#dependsOnOtherHosts() ? new Map() : rules();
    return this.#refusalIn({ hosts: [own], unresponsiveHosts: [], rules: localRules });
  }

  #refusalIn(cluster: Cluster): DwcpError | null {
    const needs = this.knowledge.needsOf(this.vm);
    if (!needs.ok) return needs.error;
    return contestedHostRefusal(needs.value.facts, this.knowledge.self, cluster);
  }

  #dependsOnOtherHosts(): boolean {
    return hasTiesAcrossHosts(this.knowledge.rules().get(this.vm));
  }
}

type ShutdownPhase = 'catchingUp' | 'recordingStop' | 'logging' | 'stopping' | 'unregistering';
type ShutdownRequest = Extract<VmRequest, { readonly type: 'stop' | 'giveUp' | 'alreadyOff' }>;

const SHUTDOWN_TRANSITIONS: ProcedureTransitions<ShutdownPhase> = {
  new: ['catchingUp', 'stopping', 'unregistering', 'ended'],
  catchingUp: ['recordingStop', 'ended'],
  recordingStop: ['logging', 'unregistering', 'ended'],
  logging: ['unregistering', 'ended'],
  stopping: ['ended'],
  unregistering: ['ended'],
  ended: [],
};

/**
 * Stops the VM's process. If the VM has none, removes this host as its owner in the replicated log.
 */
class VmShutdown extends Procedure<ShutdownPhase, void> {
  readonly #request: ShutdownRequest;
  #lastEpoch = 0;

  constructor(request: ShutdownRequest, knowledge: HostKnowledge) {
    super(request.vm, knowledge, SHUTDOWN_TRANSITIONS);
    this.#request = request;
  }

  protected advance(phase: ShutdownPhase | 'new'): VmEffects<void> {
    if (phase === 'stopping' || phase === 'unregistering') return this.succeed();
    const request = this.#request;
    const intendedEpoch = request.type === 'giveUp' ? undefined : request.epoch;
    const epoch = this.knowledge.log().get(this.vm)?.epoch ?? 0;
    // A delayed request must not stop a later run of the VM.
    if (intendedEpoch !== undefined && intendedEpoch < epoch)
      return this.fail(stopSupersededError(this.vm));
    // A VM that has ended here may run elsewhere by now, which only the current log can tell.
    const isOff = this.#hasEnded() || phase === 'recordingStop' || phase === 'logging';
    if (phase === 'new' && isOff) return this.enter('catchingUp', { type: 'catchUp' });
    if (phase === 'catchingUp' && !isOff) return this.fail(stopSupersededError(this.vm));
    if (phase === 'catchingUp') {
      this.#lastEpoch = this.knowledge.log().histories.get(this.vm)?.lastEpoch ?? 0;
      return this.enter('recordingStop', { type: 'recordStop', epoch: this.#lastEpoch });
    }
    if (phase === 'recordingStop' && this.knowledge.log().format.hasWantedStates)
      return this.#proposeRunEnd();
    if (request.type === 'stop' && !isOff && !this.#hasNeverRun()) {
      return this.enter('stopping', { type: 'stopGuest', force: request.force });
    }
    const isConfirmedOff = request.type === 'alreadyOff';
    return this.enter('unregistering', { type: 'unregister', isConfirmedOff });
  }

  /** Another host may be the one that restarts the VM. */
  #proposeRunEnd(): VmEffects<void> {
    const run = { vm: this.vm, host: this.knowledge.self, epoch: this.#lastEpoch };
    const command = { type: 'ended', ...run, ...STOPPED_WITHOUT_PROCESS } as const;
    return this.enter('logging', {
      type: 'propose',
      command,
      timeoutMs: LOCAL_LOG_APPLY_TIMEOUT_MS,
    });
  }

  /** The VM is registered here, as after an interrupted start, so a failover would boot it. */
  #hasNeverRun(): boolean {
    const { vm, knowledge } = this;
    const entry = knowledge.log().get(vm);
    if (entry?.owner !== knowledge.self || entry.by.type === 'migrated') return false;
    const isHere = knowledge.hasProcess(vm) || knowledge.isStartingOrAdopting(vm);
    return !isHere && !mayStillRun(vm, knowledge);
  }

  #hasEnded(): boolean {
    const { vm, knowledge } = this;
    return (
      this.#request.type !== 'giveUp' &&
      !knowledge.hasProcess(vm) &&
      wouldStopChangeState(vm, knowledge)
    );
  }
}

function stopSupersededError(vm: string): DwcpError {
  const what = `"${vm}" was restarted or migrated while the request to stop it was under way`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'Repeat the command if it still applies.',
  });
}
