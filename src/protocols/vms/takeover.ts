/**
 * The failover target's part in a failover, and under PBFT the voters' part. Both first catch up
 * with the log, which needs a quorum, so a partitioned host cannot fence another.
 */

import type { StoredSpec } from '../../ports/vms.ts';
import { assert } from '../../util/assert.ts';
import { DwcpError, failed, type Outcome } from '../../util/errors.ts';
import { bootAction, notWanted, refusalOfHost } from './boot.ts';
import { COMMAND_FAILED } from './fence.ts';
import {
  type FenceProof,
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  trustsPeers,
  type VmEffects,
  type VmInput,
} from './procedure.ts';
import { isStopping } from './restart/wanted.ts';

type TakeoverPhase = 'catchingUp' | 'checking' | 'fencing' | 'preparing' | 'claiming' | 'booting';

/**
 * The phases of a failover on the new host. It can take ownership (`claiming`) and boot the VM only
 * after powering off the old owner (`fencing`).
 */
const TAKEOVER: ProcedureTransitions<TakeoverPhase> = {
  new: ['catchingUp'],
  catchingUp: ['checking', 'ended'],
  checking: ['fencing', 'ended'],
  fencing: ['fencing', 'preparing', 'claiming', 'ended'],
  preparing: ['claiming', 'ended'],
  claiming: ['booting', 'ended'],
  booting: ['ended'],
  ended: [],
};

export class Takeover extends Procedure<TakeoverPhase, void> {
  #proof: FenceProof | null = null;
  /** Set while peers are asked to fence, because this host's own command has failed. */
  #help: { readonly failure: DwcpError; readonly unasked: string[] } | null = null;

  constructor(vm: string, known: HostKnowledge) {
    super(vm, known, TAKEOVER);
  }

  override step(input: VmInput): VmEffects<void> {
    if (input.type !== 'failed' || this.phase !== 'fencing') return super.step(input);
    const { self, log, isLinked } = this.known;
    if (input.error.code === COMMAND_FAILED && trustsPeers(this.known)) {
      const hosts = log()
        .hosts.list()
        .map(({ host }) => host);
      this.#help ??= {
        failure: input.error,
        unasked: hosts.filter((host) => host !== self && isLinked(host)),
      };
    }
    const by = this.#help?.unasked.shift();
    if (by === undefined) return this.fail(this.#help?.failure ?? input.error);
    return this.enter('fencing', { type: 'fenceOwner', by });
  }

  protected advance(phase: TakeoverPhase | 'new', input: VmInput): VmEffects<void> {
    switch (phase) {
      case 'new':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp': {
        const spec = this.#spec();
        if (!spec.ok) return this.fail(spec.error);
        return this.enter('checking', { type: 'check', spec: spec.value });
      }
      case 'checking':
        return this.enter('fencing', { type: 'fenceOwner' });
      case 'fencing':
        assert(input.type === 'fenced', 'fencing is answered with a proof');
        return this.#claim(input.proof);
      case 'preparing':
        assert(this.#proof !== null, 'the owner was fenced before the preparation');
        if (hasReturned(this.#proof, this.known))
          return this.fail(cameBack(this.vm, this.#proof.owner));
        return this.#claim(this.#proof);
      case 'claiming':
        return this.#boot();
      case 'booting':
        return [
          { type: 'audit', message: 'a VM of a fenced host was restarted here' },
          ...this.succeed(),
        ];
    }
  }

  #claim(proof: FenceProof): VmEffects<void> {
    this.#proof = proof;
    const { vm, known } = this;
    // Check again that the VM can boot here, since powering off its owner may have taken a minute.
    // If it cannot, ownership stays unchanged until the next failover attempt.
    const spec = this.#spec();
    if (!spec.ok) return this.fail(spec.error);
    const closed = refusalOfHost(known);
    if (closed !== null) return this.fail(closed);
    // After the fencing, so that the program may take what the old process had. Before the claim,
    // so that another host can still take the VM after a refusal.
    if (this.phase === 'fencing' && known.needsPreparation?.())
      return this.enter('preparing', { type: 'prepare', spec: spec.value });
    const { epoch } = proof;
    const command = { type: 'claim', vm, epoch, host: known.self, operator: 'fencing' } as const;
    // Propose the change of owner without a timeout. If we gave up and it took effect later, this
    // host would own the VM but never start it.
    return this.enter('claiming', { type: 'propose', command, timeoutMs: null });
  }

  #boot(): VmEffects<void> {
    const { vm, known } = this;
    assert(this.#proof !== null, 'the owner was fenced before the claim');
    if (hasReturned(this.#proof, known)) return this.fail(cameBack(vm, this.#proof.owner));
    // Do not boot if the VM was stopped or taken by another host right after this host took it
    // over. Booting registers the VM again, which would undo such a stop.
    if (known.log().get(vm)?.epoch !== this.#proof.epoch + 1) return this.fail(overtaken(vm));
    const spec = this.#spec();
    if (!spec.ok) return this.fail(spec.error);
    const boot = bootAction(vm, spec.value, known);
    return this.enter('booting', {
      ...boot,
      isChecked: true,
      failoverEpoch: this.#proof.epoch + 1,
    });
  }

  /**
   * The definition from which to boot the VM here. Fails if this host still has an old process of
   * the VM: taking ownership would revive that process, whose memory is older than the disks.
   */
  #spec(): Outcome<StoredSpec> {
    const { self, hasProcess, bootSpec, isMigrating } = this.known;
    if (isStopping(this.vm, this.known)) return failed(notWanted(this.vm));
    const mayBeHere = hasProcess(this.vm) || isMigrating(this.vm);
    return mayBeHere ? failed(oldProcess(this.vm, self)) : bootSpec(this.vm, self);
  }
}

const FENCE_FOR_PEER: ProcedureTransitions<'catchingUp' | 'fencing'> = {
  new: ['catchingUp'],
  catchingUp: ['fencing', 'ended'],
  fencing: ['ended'],
  ended: [],
};

/** Fences for a failover target that cannot. This host must have seen the owner dead itself. */
export class FenceForPeer extends Procedure<'catchingUp' | 'fencing', FenceProof> {
  constructor(vm: string, known: HostKnowledge) {
    super(vm, known, FENCE_FOR_PEER);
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

type VouchPhase = 'catchingUp' | 'fencing' | 'vouching';

const VOUCH: ProcedureTransitions<VouchPhase> = {
  new: ['catchingUp'],
  catchingUp: ['fencing', 'ended'],
  fencing: ['vouching', 'ended'],
  vouching: ['ended'],
  ended: [],
};

const VOUCH_TIMEOUT_MS = 10_000;

/**
 * A voter's part in a failover under PBFT: it powers off the VM's owner itself, and then states in
 * the replicated log that the host `target` may take over the VM.
 */
export class Vouch extends Procedure<VouchPhase, void> {
  readonly #target: string;

  constructor(vm: string, target: string, known: HostKnowledge) {
    super(vm, known, VOUCH);
    this.#target = target;
  }

  protected advance(phase: VouchPhase | 'new', input: VmInput): VmEffects<void> {
    const { vm, known } = this;
    switch (phase) {
      case 'new':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp': {
        const needs = known.needsOf(vm);
        return needs.ok ? this.enter('fencing', { type: 'fenceOwner' }) : this.fail(needs.error);
      }
      case 'fencing': {
        assert(input.type === 'fenced', 'fencing is answered with a proof');
        const about = { vm, epoch: input.proof.epoch, host: known.self };
        const command = { type: 'vouch', ...about, inFavourOf: this.#target } as const;
        return this.enter('vouching', { type: 'propose', command, timeoutMs: VOUCH_TIMEOUT_MS });
      }
      case 'vouching':
        return this.succeed();
    }
  }
}

const DROP_COPIES: ProcedureTransitions<'dropping'> = {
  new: ['dropping', 'ended'],
  dropping: ['ended'],
  ended: [],
};

/** Makes room for a failover. It takes no peer's word for the death of the VM's owner. */
export class DropCopies extends Procedure<'dropping', void> {
  constructor(vm: string, known: HostKnowledge) {
    super(vm, known, DROP_COPIES);
  }

  protected advance(phase: 'dropping' | 'new'): VmEffects<void> {
    const from = this.known.log().get(this.vm)?.owner ?? '';
    const isDue = phase === 'new' && this.known.deadHosts().includes(from);
    return isDue ? this.enter('dropping', { type: 'dropCopies', from }) : this.succeed();
  }
}

function hasReturned({ owner, bootCount }: FenceProof, { log }: HostKnowledge): boolean {
  return log().bootOf(owner)?.bootCount !== bootCount;
}

function oldProcess(vm: string, host: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_STATE', `"${host}" still has a process of "${vm}"`, {
    hint: `The VM cannot fail over to ${host} until that old process has ended. See: dwcp status`,
  });
}

function overtaken(vm: string): DwcpError {
  const what = `the failover was abandoned: right after this host took over "${vm}", the VM was stopped or taken by another host`;
  return new DwcpError('ERR_DWCP_NOT_OWNER', what, {
    hint: 'See where the VM is with: dwcp status',
  });
}

function cameBack(vm: string, owner: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_NOT_OWNER',
    `the failover was abandoned: host "${owner}" came back online while its VM "${vm}" was being taken over`,
    {
      hint: 'Make sure that the VM does not run there, then start the VM with dwcp vm start.',
    },
  );
}
