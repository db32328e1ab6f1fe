/** This host's part in starting or stopping a VM, whichever agent received the command. */

import { DwcpError } from '../../util/errors.ts';
import { shellQuote } from '../../util/input/name.ts';
import { CheckBoot } from './admission.ts';
import { bootAction } from './boot.ts';
import { FindWriters } from './disk-writers.ts';
import { GuardDomain } from './domains/adopt.ts';
import { Reconcile } from './domains/reconcile.ts';
import { APPLIED_WITHIN_MS } from './errors.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  trustsPeers,
  type VmCore,
  type VmEffects,
  type VmRequest,
} from './procedure.ts';
import { Restart } from './restart/restart.ts';
import { awaitsStop } from './restart/wanted.ts';
import { DropCopies, FenceForPeer, Takeover, Vouch } from './takeover.ts';

/**
 * Under PBFT, a single host must not be able to start or stop a VM on another. Returns null if the
 * request may be served.
 */
export function refusalOfPeer({ type, vm }: VmRequest, known: HostKnowledge): DwcpError | null {
  const isProvenHere =
    type === 'admit' || type === 'inherit' || type === 'vouch' || type === 'dropCopies';
  if (isProvenHere || trustsPeers(known)) return null;
  const what = `"${known.self}" accepts no requests from other hosts while the cluster runs pbft (Byzantine fault tolerance), so that one compromised host cannot start or stop VMs on another`;
  // A start that needs the name back cannot simply run here, because the disks may be elsewhere.
  const hint =
    type === 'giveUp'
      ? `The cluster lists "${vm}" on ${known.self}. To start it elsewhere, look for its process on ${known.self}, and adopt or kill it. Once no process is left, run there: dwcp vm stop ${shellQuote(vm)} --already-off`
      : `Run the command through the agent of ${known.self}.`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint });
}

export function procedureFor(request: VmRequest, known: HostKnowledge): VmCore<unknown> {
  switch (request.type) {
    case 'admit':
      return new CheckBoot(request.vm, known);
    case 'start':
      return new Boot(request.vm, known);
    case 'restart':
      return new Restart(request.vm, known);
    case 'guard':
      return new GuardDomain(request.vm, request.uuid, request.adopter, known);
    case 'findWriters':
      return new FindWriters(request, known);
    case 'follow':
      return new Reconcile(request.vm, known);
    case 'inherit':
      return new Takeover(request.vm, known);
    case 'fence':
      return new FenceForPeer(request.vm, known);
    case 'vouch':
      return new Vouch(request.vm, request.heir, known);
    case 'dropCopies':
      return new DropCopies(request.vm, known);
    case 'stop':
    case 'giveUp':
    case 'alreadyOff':
      return new Shutdown(request, known);
  }
}

type BootPhase = 'catchingUp' | 'booting';

const BOOT: ProcedureTransitions<BootPhase> = {
  new: ['catchingUp'],
  catchingUp: ['booting', 'ended'],
  booting: ['ended'],
  ended: [],
};

/**
 * Boots a VM on this host. It first catches up with the replicated log, so that the VM does not
 * boot from a definition or from disks that were replaced before the request.
 */
class Boot extends Procedure<BootPhase, void> {
  constructor(vm: string, known: HostKnowledge) {
    super(vm, known, BOOT);
  }

  protected advance(phase: BootPhase | 'new'): VmEffects<void> {
    switch (phase) {
      case 'new':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp': {
        const spec = this.known.bootSpec(this.vm, this.known.self);
        if (!spec.ok) return this.fail(spec.error);
        return this.enter('booting', bootAction(this.vm, spec.value, this.known));
      }
      case 'booting':
        return this.succeed();
    }
  }
}

type ShutdownPhase = 'catchingUp' | 'noting' | 'logging' | 'stopping' | 'unregistering';
type ShutdownRequest = Extract<VmRequest, { readonly type: 'stop' | 'giveUp' | 'alreadyOff' }>;

const SHUTDOWN: ProcedureTransitions<ShutdownPhase> = {
  new: ['catchingUp', 'stopping', 'unregistering', 'ended'],
  catchingUp: ['noting', 'ended'],
  noting: ['logging', 'unregistering', 'ended'],
  logging: ['unregistering', 'ended'],
  stopping: ['ended'],
  unregistering: ['ended'],
  ended: [],
};

/**
 * Stops the VM's process. If the VM has none, removes this host as its owner in the replicated log.
 */
class Shutdown extends Procedure<ShutdownPhase, void> {
  readonly #request: ShutdownRequest;
  #lastEpoch = 0;

  constructor(request: ShutdownRequest, known: HostKnowledge) {
    super(request.vm, known, SHUTDOWN);
    this.#request = request;
  }

  protected advance(phase: ShutdownPhase | 'new'): VmEffects<void> {
    if (phase === 'stopping' || phase === 'unregistering') return this.succeed();
    const request = this.#request;
    const meant = request.type === 'giveUp' ? undefined : request.epoch;
    const epoch = this.known.log().get(this.vm)?.epoch ?? 0;
    // A delayed request must not stop a later run of the VM.
    if (meant !== undefined && meant < epoch) return this.fail(overtaken(this.vm));
    // A VM that has ended here may run elsewhere by now, which only the current log can tell.
    const isOff = this.#hasEnded() || phase === 'noting' || phase === 'logging';
    if (phase === 'new' && isOff) return this.enter('catchingUp', { type: 'catchUp' });
    if (phase === 'catchingUp' && !isOff) return this.fail(overtaken(this.vm));
    if (phase === 'catchingUp') {
      this.#lastEpoch = this.known.log().histories.get(this.vm)?.lastEpoch ?? 0;
      return this.enter('noting', { type: 'noteStop', epoch: this.#lastEpoch });
    }
    if (phase === 'noting' && this.known.log().upgrade.isLatest) return this.#logStop();
    if (request.type === 'stop' && !isOff) {
      return this.enter('stopping', { type: 'stopGuest', force: request.force });
    }
    const isConfirmedOff = request.type === 'alreadyOff';
    return this.enter('unregistering', { type: 'unregister', isConfirmedOff });
  }

  /** Another host may be the one that restarts the VM. */
  #logStop(): VmEffects<void> {
    const run = { vm: this.vm, host: this.known.self, epoch: this.#lastEpoch };
    const command = { type: 'ended', ...run, ending: 'stopped', bootId: null } as const;
    return this.enter('logging', { type: 'propose', command, timeoutMs: APPLIED_WITHIN_MS });
  }

  #hasEnded(): boolean {
    const { vm, known } = this;
    return this.#request.type !== 'giveUp' && !known.hasProcess(vm) && awaitsStop(vm, known);
  }
}

function overtaken(vm: string): DwcpError {
  const what = `"${vm}" was restarted or migrated while the request to stop it was under way`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'Repeat the command if it still applies.',
  });
}
