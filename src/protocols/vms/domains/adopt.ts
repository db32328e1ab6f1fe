/**
 * `dwcp vm adopt --libvirt` and `dwcp vm release`. A running domain never has a definition in the
 * log without an owner, because any host could then start it a second time.
 */
import type { DomainOptions, LocalDomain } from '../../../ports/domains.ts';
import { assert } from '../../../util/assert.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shellQuote } from '../../../util/input/name.ts';
import { refusalOfUnconfirmed } from '../../recovery/unconfirmed.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  trustsPeers,
  type VmEffects,
  type VmInput,
} from '../procedure.ts';
import { homeOf, type LoggedDomain } from './knowledge.ts';

type Phase =
  | 'catchingUp'
  | 'finding'
  | 'surveying'
  | 'guarding'
  | 'reading'
  | 'attaching'
  | 'writing';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['catchingUp', 'ended'],
  catchingUp: ['finding', 'ended'],
  finding: ['surveying', 'attaching', 'writing', 'ended'],
  surveying: ['guarding', 'ended'],
  guarding: ['reading', 'ended'],
  reading: ['attaching', 'writing', 'ended'],
  attaching: ['writing', 'ended'],
  writing: ['ended'],
  ended: [],
};

export class AdoptDomain extends Procedure<Phase, void> {
  readonly #options: DomainOptions;
  #local: LocalDomain | null = null;
  /** Of the VM's history before the domain is attached, which the adoption may overrule. */
  #revision = 0;

  constructor(options: DomainOptions, known: HostKnowledge) {
    super(options.name, known, TRANSITIONS);
    this.#options = options;
  }

  protected advance(phase: Phase | 'new', input: VmInput): VmEffects<void> {
    switch (phase) {
      case 'new':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp':
        if (!trustsPeers(this.known)) return this.fail(underPbft());
        return this.enter('finding', { type: 'readDomain' });
      case 'finding':
      case 'reading':
        assert(input.type === 'domainRead', 'a read is answered with the domain');
        return this.#read(input.domain, phase === 'reading');
      case 'surveying': {
        assert(input.type === 'surveyed', 'a survey is answered with the cluster');
        return this.#guard(input.cluster.hosts.map(({ name }) => name));
      }
      case 'guarding':
        // Read again: until now, libvirt could start the domain without asking.
        return this.enter('reading', { type: 'readDomain' });
      case 'attaching':
        return this.enter('writing', { type: 'putDomain', domain: this.#logged() });
      case 'writing':
        return this.succeed();
    }
  }

  #read(local: LocalDomain | null, isGuarded: boolean): VmEffects<void> {
    const { vm, known } = this;
    if (local === null) return this.fail(noDomain(vm, known.self));
    const refusal = this.#conflict(local);
    if (refusal !== null) return this.fail(refusal);
    const isSame = local.uuid === this.#local?.uuid;
    this.#local = local;
    this.#revision = known.log().histories.get(vm)?.revision ?? 0;
    if (!(isGuarded && isSame) && this.known.domains.get(vm) === null) {
      return isGuarded
        ? this.fail(noDomain(vm, known.self))
        : this.enter('surveying', { type: 'survey' });
    }
    const domain = this.#logged();
    if (!local.isActive || known.hasProcess(vm)) {
      return this.enter('writing', { type: 'putDomain', domain });
    }
    return this.enter('attaching', { type: 'attachDomain', sharedDisks: domain.spec.sharedDisks });
  }

  /** A host that misses the adoption would start its own old copy at its next boot. */
  #guard(answering: readonly string[]): VmEffects<void> {
    const { vm, known } = this;
    assert(this.#local !== null, 'the domain was found');
    const hosts = known.log().hosts.list();
    const absent = hosts.map(({ host }) => host).filter((host) => !answering.includes(host));
    if (absent.length > 0) return this.fail(unguarded(vm, absent));
    const request = { type: 'guard', vm, uuid: this.#local.uuid, adopter: known.self } as const;
    return this.enter('guarding', { type: 'askAll', hosts: answering, request, isStrict: true });
  }

  #conflict({ uuid }: LocalDomain): DwcpError | null {
    const { vm, known } = this;
    const logged = this.known.domains.get(vm)?.spec;
    const holder =
      known.isDefined(vm) && logged?.uuid !== uuid ? vm : this.known.domains.vmOf(uuid);
    if (holder !== null && logged?.uuid !== uuid) {
      const what = `cannot adopt "${vm}": the cluster's VM "${holder}" has the same ${holder === vm ? 'name, but not the same UUID' : 'UUID'}`;
      const hint = `Change it in libvirt, or remove that VM: dwcp vm undefine ${shellQuote(holder)}`;
      return new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint });
    }
    const entry = known.log().get(vm);
    if (entry !== null && (entry.owner !== known.self || entry.migration !== null)) {
      const what = `cannot adopt "${vm}": it is ${entry.migration ? 'migrating from' : 'owned by'} "${entry.owner}"`;
      // A claim leaves an owner without a process, which need not be the host with the disks.
      const hint = `See it with "dwcp status". If it has no process there, free it with: dwcp vm stop ${shellQuote(vm)} --already-off`;
      return new DwcpError('ERR_DWCP_NOT_OWNER', what, { hint });
    }
    if (logged === undefined || this.#options.disksAreCurrent) return null;
    if (homeOf(logged, known.log().histories.get(vm)) === known.self) return null;
    const what = `"${vm}" is managed already, and last ran on another host`;
    return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
      hint: `If the definition and the disks on ${known.self} are the ones to keep, add --disks-are-current.`,
    });
  }

  #logged(): LoggedDomain {
    assert(this.#local !== null, 'the domain was found');
    const { uuid, xml, isSaved, autostart } = this.#local;
    const options = this.#options;
    const before = this.known.domains.get(this.vm);
    const { lastEpoch: epoch = 0 } = this.known.log().histories.get(this.vm) ?? {};
    const sharedDisks = options.sharedDisks ?? before?.spec.sharedDisks ?? [];
    const currentAt =
      before === null || options.disksAreCurrent ? this.#revision : before.spec.currentAt;
    const host = this.known.self;
    return {
      spec: { kind: 'libvirt', uuid, xml, sharedDisks, host, epoch, isSaved, currentAt },
      autostart: options.autostart ?? (autostart || before?.autostart === true),
    };
  }
}

type GuardPhase = 'guarding' | 'reading';

const GUARD: ProcedureTransitions<GuardPhase> = {
  new: ['guarding'],
  guarding: ['reading', 'ended'],
  reading: ['ended'],
  ended: [],
};

/** Every host's part in an adoption: from now on, its libvirt asks before it starts the domain. */
export class GuardDomain extends Procedure<GuardPhase, void> {
  readonly #uuid: string;
  readonly #adopter: string;

  constructor(vm: string, uuid: string, adopter: string, known: HostKnowledge) {
    super(vm, known, GUARD);
    this.#uuid = uuid;
    this.#adopter = adopter;
  }

  protected advance(phase: GuardPhase | 'new', input: VmInput): VmEffects<void> {
    const { self } = this.known;
    const [uuid, adopter] = [this.#uuid, this.#adopter];
    if (phase === 'new') return this.enter('guarding', { type: 'guardDomain', uuid, adopter });
    if (adopter === self) return this.succeed();
    if (phase === 'guarding') return this.enter('reading', { type: 'readDomain' });
    assert(input.type === 'domainRead', 'a read is answered with the domain');
    // This host would drop its definition, and the saved memory with it.
    if (input.domain?.isSaved && input.domain.uuid === uuid) return this.fail(saved(this.vm, self));
    if (!input.domain?.isActive) return this.succeed();
    const what = `a domain named "${this.vm}" runs on "${self}"`;
    const hint = 'Adopt it there. If it runs on both hosts, shut one down or rename it.';
    return this.fail(new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint }));
  }
}

type ReleasePhase = 'catchingUp' | 'removing' | 'releasing' | 'restoring';

const RELEASE: ProcedureTransitions<ReleasePhase> = {
  new: ['catchingUp'],
  catchingUp: ['removing', 'ended'],
  removing: ['catchingUp', 'releasing', 'restoring', 'ended'],
  releasing: ['restoring', 'ended'],
  restoring: ['ended'],
  ended: [],
};

/** Hands a domain back to this host's libvirt, with its autostart. */
export class ReleaseDomain extends Procedure<ReleasePhase, void> {
  #autostart = false;
  #removals = 0;

  constructor(vm: string, known: HostKnowledge) {
    super(vm, known, RELEASE);
  }

  /** Right after a migration this host updates the definition, which may overtake one removal. */
  protected override overtaken(error: DwcpError): VmEffects<void> {
    return this.#removals === 1 ? this.enter('catchingUp', { type: 'catchUp' }) : this.fail(error);
  }

  protected advance(phase: ReleasePhase | 'new'): VmEffects<void> {
    if (phase === 'new') return this.enter('catchingUp', { type: 'catchUp' });
    if (phase === 'catchingUp') return this.#remove();
    if (phase === 'removing' && this.known.hasProcess(this.vm)) {
      return this.enter('releasing', { type: 'releaseGuest' });
    }
    if (phase === 'restoring' || !this.#autostart) return this.succeed();
    return this.enter('restoring', { type: 'setAutostart', autostart: true });
  }

  #remove(): VmEffects<void> {
    const { vm, known } = this;
    const logged = this.known.domains.get(vm);
    const entry = known.log().get(vm);
    const host = entry?.owner ?? (logged && homeOf(logged.spec, known.log().histories.get(vm)));
    if (entry?.migration || this.known.isMigrating(vm)) {
      const hint = 'Wait until the migration has ended, or cancel it.';
      return this.fail(new DwcpError('ERR_DWCP_GUEST_STATE', `"${vm}" is migrating`, { hint }));
    }
    if (logged === null || host !== known.self) {
      const hint = `Release it on ${host ?? 'the host where it last ran'}.`;
      const what = `the domain "${vm}" is not on "${known.self}"`;
      return this.fail(new DwcpError('ERR_DWCP_NOT_OWNER', what, { hint }));
    }
    // libvirt would start it at the next boot, although nobody has confirmed its disks.
    this.#autostart = logged.autostart && refusalOfUnconfirmed(vm, known.log()) === null;
    this.#removals += 1;
    return this.enter('removing', { type: 'putDefinition', spec: null });
  }
}

function noDomain(vm: string, host: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_UNKNOWN', `libvirt on "${host}" has no domain "${vm}"`, {
    hint: 'See its domains with: virsh list --all',
  });
}

function saved(vm: string, host: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_STATE', `"${vm}" has saved memory on "${host}"`, {
    hint: `Adopt it there. If that memory is out of date, run there: virsh managedsave-remove ${shellQuote(vm)}`,
  });
}

function unguarded(vm: string, hosts: readonly string[]): DwcpError {
  const what = `cannot adopt "${vm}" while ${hosts.join(', ')} cannot be reached: libvirt there could start a copy of it`;
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', what, {
    hint: 'Start the agent there, or remove that host with: dwcp group remove',
  });
}

function underPbft(): DwcpError {
  const what = 'cannot adopt a domain while the cluster runs pbft';
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Only one host can read its definition, and pbft trusts no single host. Adopt it under raft.',
  });
}
