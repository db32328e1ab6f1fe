/**
 * The failover target's part in a failover, and under PBFT the voters' part. Both first catch up
 * with the log, which needs a quorum, so a partitioned host cannot fence another.
 */

import type { StoredSpec } from '../../ports/vms.ts';
import { assert } from '../../util/assert.ts';
import { DwcpError, failed, type Outcome } from '../../util/errors.ts';
import { bootAction, hostUnavailableRefusal, restartNoLongerWantedError } from './boot.ts';
import { cannotFence, DISTRUSTED_DEVICE_CODE } from './host-fencer.ts';
import {
  type FenceProof,
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  SINGLE_WAIT,
  trustsPeers,
  type VmEffects,
  type VmInput,
} from './procedure.ts';
import { isStopping, isStopUnfinished } from './restart/wanted.ts';

type TakeoverPhase = 'catchingUp' | 'checking' | 'fencing' | 'preparing' | 'claiming' | 'booting';

/**
 * The phases of a failover on the new host. It can take ownership (`claiming`) and boot the VM only
 * after powering off the old owner (`fencing`), or after seeing the owner's lease expire.
 */
const TAKEOVER_TRANSITIONS: ProcedureTransitions<TakeoverPhase> = {
  new: ['catchingUp'],
  catchingUp: ['checking', 'fencing', 'claiming', 'ended'],
  checking: ['fencing', 'claiming', 'ended'],
  fencing: ['fencing', 'preparing', 'claiming', 'ended'],
  preparing: ['claiming', 'ended'],
  claiming: ['booting', 'ended'],
  booting: ['ended'],
  ended: [],
};

export class Takeover extends Procedure<TakeoverPhase, void> {
  #fenceProof: FenceProof | null = null;
  /** Set while peers are asked to fence, because this host's own command has failed. */
  #peerFencing: { readonly failure: DwcpError; readonly remainingPeers: string[] } | null = null;

  constructor(vm: string, knowledge: HostKnowledge) {
    super(vm, knowledge, TAKEOVER_TRANSITIONS);
  }

  override step(input: VmInput): VmEffects<void> {
    if (input.type !== 'failed' || this.phase !== 'fencing') return super.step(input);
    const { self, log, isLinkUpTo } = this.knowledge;
    if (cannotFence(input.error) && trustsPeers(this.knowledge)) {
      const hosts = log()
        .hosts.list()
        .map(({ host }) => host);
      this.#peerFencing ??= {
        failure: input.error,
        remainingPeers: hosts.filter((host) => host !== self && isLinkUpTo(host)),
      };
    }
    // A peer that distrusts the device must not be overruled by one that has not tested it.
    const isObjection = input.error.code === DISTRUSTED_DEVICE_CODE;
    const by = isObjection ? undefined : this.#peerFencing?.remainingPeers.shift();
    if (by !== undefined) return this.enter('fencing', { type: 'fenceOwner', by });
    if (log().hostLeases.covers(this.vm)) return this.fail(leaseNotExpiredError(this.vm, self));
    return this.fail(this.#peerFencing?.failure ?? input.error);
  }

  protected advance(phase: TakeoverPhase | 'new', input: VmInput): VmEffects<void> {
    switch (phase) {
      case 'new':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp': {
        if (this.#onlyFinishesStop()) return this.#proveOwnerOff();
        const spec = this.#bootSpecOrRefusal();
        if (!spec.ok) return this.fail(spec.error);
        return this.enter('checking', { type: 'check', spec: spec.value });
      }
      case 'checking':
        return this.#proveOwnerOff();
      case 'fencing':
        assert(input.type === 'fenced', 'fencing is answered with a proof');
        return this.#claim(input.proof);
      case 'preparing':
        assert(this.#fenceProof !== null, 'the owner was fenced before the preparation');
        if (hasOwnerRestarted(this.#fenceProof, this.knowledge))
          return this.fail(ownerReturnedError(this.vm, this.#fenceProof.owner));
        return this.#claim(this.#fenceProof);
      case 'claiming':
        // This host then gives the VM up, as it does with any stopped VM that has no process.
        return this.#onlyFinishesStop() ? this.succeed() : this.#boot();
      case 'booting': {
        const proof = this.#fenceProof?.expiredRenewal ? 'whose lease expired' : 'which was fenced';
        return [
          {
            type: 'audit',
            message: `has failed over to this host from ${this.#fenceProof?.owner}, ${proof}`,
          },
          ...this.succeed(),
        ];
      }
    }
  }

  #onlyFinishesStop(): boolean {
    return isStopUnfinished(this.vm, this.knowledge) && !this.#mayHaveLocalProcess();
  }

  #mayHaveLocalProcess(): boolean {
    return this.knowledge.hasProcess(this.vm) || this.knowledge.isMigrating(this.vm);
  }

  #proveOwnerOff(): VmEffects<void> {
    const proof = expiredLeaseProof(this.vm, this.knowledge);
    return proof ? this.#claim(proof) : this.enter('fencing', { type: 'fenceOwner' });
  }

  #claim(proof: FenceProof): VmEffects<void> {
    this.#fenceProof = proof;
    const { knowledge } = this;
    if (this.#onlyFinishesStop()) return this.#proposeClaim(proof);
    // Check again that the VM can boot here, since powering off its owner may have taken a minute.
    // If it cannot, ownership stays unchanged until the next failover attempt.
    const spec = this.#bootSpecOrRefusal();
    if (!spec.ok) return this.fail(spec.error);
    const hostRefusal = hostUnavailableRefusal(knowledge);
    if (hostRefusal !== null) return this.fail(hostRefusal);
    // After the fencing, so that the program may take what the old process had. Before the claim,
    // so that another host can still take the VM after a refusal. An expired lease can be renewed
    // until the claim, so there the boot prepares.
    if (this.phase === 'fencing' && knowledge.needsPreparation?.())
      return this.enter('preparing', { type: 'prepare', spec: spec.value });
    return this.#proposeClaim(proof);
  }

  #proposeClaim({ epoch, expiredRenewal }: FenceProof): VmEffects<void> {
    const { vm, knowledge } = this;
    const reason = expiredRenewal ? { operator: 'lease', expiredRenewal } : { operator: 'fencing' };
    const command = { type: 'claim', vm, epoch, host: knowledge.self, ...reason } as const;
    // Propose the change of owner without a timeout. If we gave up and it took effect later, this
    // host would own the VM but never start it.
    return this.enter('claiming', { type: 'propose', command, timeoutMs: null });
  }

  #boot(): VmEffects<void> {
    const { vm, knowledge } = this;
    assert(this.#fenceProof !== null, 'the owner was fenced before the claim');
    if (hasOwnerRestarted(this.#fenceProof, knowledge))
      return this.fail(ownerReturnedError(vm, this.#fenceProof.owner));
    // Do not boot if the VM was stopped or taken by another host right after this host took it
    // over. Booting registers the VM again, which would undo such a stop.
    if (knowledge.log().get(vm)?.epoch !== this.#fenceProof.epoch + 1)
      return this.fail(failoverSupersededError(vm));
    const spec = this.#bootSpecOrRefusal();
    if (!spec.ok) return this.fail(spec.error);
    const boot = bootAction(vm, spec.value, knowledge);
    return this.enter('booting', {
      ...boot,
      wasBootChecked: true,
      failoverEpoch: this.#fenceProof.epoch + 1,
    });
  }

  /**
   * The definition from which to boot the VM here. Fails if this host still has an old process of
   * the VM: taking ownership would revive that process, whose memory is older than the disks.
   */
  #bootSpecOrRefusal(): Outcome<StoredSpec> {
    const { self, bootSpec } = this.knowledge;
    if (isStopping(this.vm, this.knowledge)) return failed(restartNoLongerWantedError(this.vm));
    return this.#mayHaveLocalProcess()
      ? failed(leftoverProcessError(this.vm, self))
      : bootSpec(this.vm, self);
  }
}

const FENCE_FOR_PEER_TRANSITIONS: ProcedureTransitions<'catchingUp' | 'fencing'> = {
  new: ['catchingUp'],
  catchingUp: ['fencing', 'ended'],
  fencing: ['ended'],
  ended: [],
};

/** Fences for a failover target that cannot. This host must have seen the owner dead itself. */
export class FenceForPeer extends Procedure<'catchingUp' | 'fencing', FenceProof> {
  constructor(vm: string, knowledge: HostKnowledge) {
    super(vm, knowledge, FENCE_FOR_PEER_TRANSITIONS);
  }

  protected advance(
    phase: 'new' | 'catchingUp' | 'fencing',
    input: VmInput,
  ): VmEffects<FenceProof> {
    if (phase === 'new') return this.enter('catchingUp', { type: 'catchUp' });
    if (phase === 'catchingUp') return this.enter('fencing', { type: 'fenceOwner' });
    assert(input.type === 'fenced', 'fencing is answered with a proof');
    return this.succeed(input.proof);
  }
}

type AttestFencingPhase = 'catchingUp' | 'fencing' | 'attesting';

const ATTEST_FENCING_TRANSITIONS: ProcedureTransitions<AttestFencingPhase> = {
  new: ['catchingUp'],
  catchingUp: ['fencing', 'ended'],
  fencing: ['attesting', 'ended'],
  attesting: ['ended'],
  ended: [],
};

const ATTESTATION_TIMEOUT_MS = 10_000;

/**
 * A voter's part in a failover under PBFT: it powers off the VM's owner itself, and then states in
 * the replicated log that the host `target` may take over the VM.
 */
export class AttestFencing extends Procedure<AttestFencingPhase, void> {
  readonly #takeoverHost: string;

  constructor(vm: string, target: string, knowledge: HostKnowledge) {
    super(vm, knowledge, ATTEST_FENCING_TRANSITIONS);
    this.#takeoverHost = target;
  }

  protected advance(phase: AttestFencingPhase | 'new', input: VmInput): VmEffects<void> {
    const { vm, knowledge } = this;
    switch (phase) {
      case 'new':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp': {
        const needs = knowledge.needsOf(vm);
        return needs.ok ? this.enter('fencing', { type: 'fenceOwner' }) : this.fail(needs.error);
      }
      case 'fencing': {
        assert(input.type === 'fenced', 'fencing is answered with a proof');
        const claimFields = { vm, epoch: input.proof.epoch, host: knowledge.self };
        const command = { type: 'vouch', ...claimFields, inFavourOf: this.#takeoverHost } as const;
        return this.enter('attesting', {
          type: 'propose',
          command,
          timeoutMs: ATTESTATION_TIMEOUT_MS,
        });
      }
      case 'attesting':
        return this.succeed();
    }
  }
}

/** Makes room for a failover. It takes no peer's word for the death of the VM's owner. */
export class DropHeldCopies extends Procedure<'waiting', void> {
  constructor(vm: string, knowledge: HostKnowledge) {
    super(vm, knowledge, SINGLE_WAIT);
  }

  protected advance(phase: 'waiting' | 'new'): VmEffects<void> {
    const from = this.knowledge.log().get(this.vm)?.owner ?? '';
    const shouldDropHeldCopies = phase === 'new' && this.knowledge.deadHosts().includes(from);
    return shouldDropHeldCopies
      ? this.enter('waiting', { type: 'dropCopies', from })
      : this.succeed();
  }
}

function expiredLeaseProof(vm: string, knowledge: HostKnowledge): FenceProof | null {
  const expiredRenewal = knowledge.expiredRenewalOf(vm);
  const entry = knowledge.log().get(vm);
  if (expiredRenewal === null || entry === null) return null;
  return { owner: entry.owner, epoch: entry.epoch, expiredRenewal };
}

/** After a claim for an expired lease the old process never runs again, whatever its host does. */
function hasOwnerRestarted(proof: FenceProof, { log }: HostKnowledge): boolean {
  return !proof.expiredRenewal && log().lastBootOf(proof.owner)?.bootCount !== proof.bootCount;
}

function leaseNotExpiredError(vm: string, host: string): DwcpError {
  const what = `"${host}" has not yet seen the lease expire that covers "${vm}"`;
  return new DwcpError('ERR_DWCP_NOT_OWNER', what, {
    hint: 'The failover is tried again shortly.',
  });
}

function leftoverProcessError(vm: string, host: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_STATE', `"${host}" still has a process of "${vm}"`, {
    hint: `The VM cannot fail over to ${host} until that old process has ended. See: dwcp status`,
  });
}

function failoverSupersededError(vm: string): DwcpError {
  const what = `the failover was abandoned: right after this host took over "${vm}", the VM was stopped or taken by another host`;
  return new DwcpError('ERR_DWCP_NOT_OWNER', what, {
    hint: 'See where the VM is with: dwcp vm list --all',
  });
}

function ownerReturnedError(vm: string, owner: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_NOT_OWNER',
    `the failover was abandoned: host "${owner}" came back online while its VM "${vm}" was being taken over`,
    {
      hint: 'Make sure that the VM does not run there, then start the VM with dwcp vm start.',
    },
  );
}
