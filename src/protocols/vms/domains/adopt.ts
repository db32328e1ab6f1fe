/**
 * `dwcp vm adopt --libvirt`. A running domain never has a definition in the
 * log without an owner, because any host could then start it a second time.
 */
import type { DomainOptions, LocalDomain } from '../../../ports/domains.ts';
import { assert } from '../../../util/assert.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { definitionChecksum, unsharedWritableFiles } from '../../libvirt/definition.ts';
import { sharedDirectoriesOf } from '../../settings/table.ts';
import {
  type AdoptedCopy,
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  trustsPeers,
  type VmEffects,
  type VmInput,
} from '../procedure.ts';
import { departedCopyRefusal } from './departed.ts';
import { homeHostOf, isExempt, type LoggedDomain, sharedDisksWithSetting } from './knowledge.ts';
import { isDeletedDomain, isInstalledHere } from './mirror.ts';

type Phase =
  | 'catchingUp'
  | 'settling'
  | 'finding'
  | 'freeingName'
  | 'settingAutostart'
  | 'surveying'
  | 'guarding'
  | 'reading'
  | 'findingWriters'
  | 'attaching'
  | 'writing';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['catchingUp', 'ended'],
  catchingUp: ['settling', 'finding', 'ended'],
  settling: ['finding', 'ended'],
  freeingName: ['finding', 'ended'],
  settingAutostart: ['findingWriters', 'writing', 'ended'],
  finding: ['freeingName', 'settingAutostart', 'surveying', 'findingWriters', 'writing', 'ended'],
  surveying: ['guarding', 'ended'],
  guarding: ['reading', 'ended'],
  reading: ['settingAutostart', 'findingWriters', 'writing', 'ended'],
  findingWriters: ['attaching', 'ended'],
  attaching: ['writing', 'ended'],
  writing: ['ended'],
  ended: [],
};

interface AdoptionOptions extends DomainOptions {
  /** The setting `libvirt.adopt` asks for it, and no operator. */
  readonly isAutomatic?: boolean;
}

export class AdoptDomain extends Procedure<Phase, void> {
  readonly #options: AdoptionOptions;
  #localDomain: LocalDomain | null = null;
  /** Of the VM's history before the domain is attached, which the adoption may overrule. */
  #historyRevision = 0;

  constructor(options: AdoptionOptions, knowledge: HostKnowledge) {
    super(options.name, knowledge, TRANSITIONS);
    this.#options = options;
  }

  protected advance(phase: Phase | 'new', input: VmInput): VmEffects<void> {
    switch (phase) {
      case 'new':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp':
        if (!trustsPeers(this.knowledge)) return this.fail(pbftUnsupportedError());
        if (!this.#options.isAutomatic) return this.enter('finding', { type: 'readDomain' });
        return this.enter('settling', { type: 'requireSettledDomain' });
      case 'settingAutostart':
        return this.#store();
      case 'settling':
      case 'freeingName':
        return this.enter('finding', { type: 'readDomain' });
      case 'finding':
      case 'reading':
        assert(input.type === 'domainRead', 'a read is answered with the domain');
        return this.#onDomainRead(input.domain, phase === 'reading');
      case 'surveying': {
        assert(input.type === 'surveyed', 'a survey is answered with the cluster');
        return this.#guardOnAllHosts(input.cluster.hosts.map(({ name }) => name));
      }
      case 'guarding':
        // Read again: until now, libvirt could start the domain without asking.
        return this.enter('reading', { type: 'readDomain' });
      case 'findingWriters': {
        const { sharedDisks } = this.#domainToLog().spec;
        return this.enter('attaching', { type: 'attachDomain', sharedDisks });
      }
      case 'attaching':
        return this.enter('writing', { type: 'putDomain', domain: this.#domainToLog() });
      case 'writing':
        return this.succeed();
    }
  }

  #onDomainRead(local: LocalDomain | null, isGuarded: boolean): VmEffects<void> {
    const { vm, knowledge } = this;
    if (local === null) return this.fail(noSuchDomainError(vm, knowledge.self));
    if (this.#options.isAutomatic && !this.#isStillWanted(local)) return this.succeed();
    const isSuccessor = knowledge.domains.vmOfUuid(local.uuid) === null;
    if (!isGuarded && isSuccessor && isDeletedDomain(vm, knowledge))
      return this.enter('freeingName', { type: 'forgetDeletedDomain' });
    const refusal = this.#conflictRefusal(local);
    if (refusal !== null) return this.fail(refusal);
    const isSame = local.uuid === this.#localDomain?.uuid;
    this.#localDomain = local;
    this.#historyRevision = knowledge.log().histories.get(vm)?.revision ?? 0;
    if (!(isGuarded && isSame) && this.knowledge.domains.get(vm) === null) {
      return isGuarded
        ? this.fail(noSuchDomainError(vm, knowledge.self))
        : this.enter('surveying', { type: 'survey' });
    }
    const { autostart } = this.#domainToLog();
    if (autostart === local.autostart) return this.#store();
    return this.enter('settingAutostart', { type: 'setAutostart', autostart });
  }

  #store(): VmEffects<void> {
    const domain = this.#domainToLog();
    if (!this.#localDomain?.isActive || this.knowledge.hasProcess(this.vm)) {
      return this.enter('writing', { type: 'putDomain', domain });
    }
    return this.enter('findingWriters', { type: 'findOtherWriters', spec: domain.spec });
  }

  /** The adoption was decided on a log that may have lagged, and an operator may have acted since. */
  #isStillWanted({ uuid }: LocalDomain): boolean {
    const { domains, settings } = this.knowledge;
    const isNew = domains.vmOfUuid(uuid) === null && !isExempt({ name: this.vm, uuid }, domains);
    return isNew && settings()['libvirt.adopt'];
  }

  /** A host that misses the adoption would start its own old copy at its next boot. */
  #guardOnAllHosts(reachableHosts: readonly string[]): VmEffects<void> {
    const { vm, knowledge } = this;
    assert(this.#localDomain !== null, 'the domain was found');
    const hosts = knowledge.log().hosts.list();
    const unreachableHosts = hosts
      .map(({ host }) => host)
      .filter((host) => !reachableHosts.includes(host));
    const refusal = this.#refusalByUnreachableHosts(unreachableHosts);
    if (refusal !== null) return this.fail(refusal);
    const request = {
      type: 'guard',
      vm,
      uuid: this.#localDomain.uuid,
      adopter: knowledge.self,
      ...(!this.#options.disksAreCurrent && { copy: this.#describeCopy(this.#localDomain) }),
    } as const;
    return this.enter('guarding', {
      type: 'askAll',
      hosts: reachableHosts,
      request,
      failsOnAnyError: true,
    });
  }

  #refusalByUnreachableHosts(hosts: readonly string[]): DwcpError | null {
    const { vm, knowledge } = this;
    const { departureReportOf } = knowledge.domains;
    const silentHosts = hosts.filter((host) => departureReportOf(host) === null);
    if (silentHosts.length > 0) return hostsUnreachableError(vm, silentHosts);
    for (const host of hosts) {
      const { spec } = this.#domainToLog();
      const [id, disks] = [{ name: vm, uuid: spec.uuid }, knowledge.disksOf(spec)];
      const refusal = departedCopyRefusal(id, disks, host, departureReportOf(host) ?? []);
      if (refusal !== null) return refusal;
    }
    return null;
  }

  #describeCopy({ xml, isActive }: LocalDomain): AdoptedCopy {
    const hasLocalFiles = unsharedWritableFiles(this.#domainToLog().spec).length > 0;
    return { checksum: definitionChecksum(xml), mayHaveStaleFiles: hasLocalFiles && !isActive };
  }

  #conflictRefusal({ uuid }: LocalDomain): DwcpError | null {
    const { vm, knowledge } = this;
    const loggedDefinition = this.knowledge.domains.get(vm)?.spec;
    const conflictingVm =
      (knowledge.isDefined(vm) || knowledge.domains.isOtherKindRunning(vm)) &&
      loggedDefinition?.uuid !== uuid
        ? vm
        : this.knowledge.domains.vmOfUuid(uuid);
    if (conflictingVm !== null && loggedDefinition?.uuid !== uuid) {
      const what = `cannot adopt "${vm}": the cluster's VM "${conflictingVm}" has the same ${conflictingVm === vm ? 'name, but not the same UUID' : 'UUID'}`;
      const hint = `Change it in libvirt, or remove that VM: ${shell`dwcp vm undefine ${conflictingVm}`}`;
      return new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint });
    }
    const entry = knowledge.log().get(vm);
    if (entry !== null && (entry.owner !== knowledge.self || entry.migration !== null)) {
      const what = `cannot adopt "${vm}": it is ${entry.migration ? 'migrating from' : 'owned by'} "${entry.owner}"`;
      // A claim leaves an owner without a process, which need not be the host with the disks.
      const hint = `See it with "dwcp status". If it has no process there, free it with: ${shell`dwcp vm stop ${vm} --already-off`}`;
      return new DwcpError('ERR_DWCP_NOT_OWNER', what, { hint });
    }
    if (loggedDefinition === undefined || this.#options.disksAreCurrent) return null;
    if (homeHostOf(loggedDefinition, knowledge.log().histories.get(vm)) === knowledge.self)
      return null;
    const what = `"${vm}" is managed already, and last ran on another host`;
    return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
      hint: `If the definition and the disks on ${knowledge.self} are the ones to keep, add --disks-are-current.`,
    });
  }

  #domainToLog(): LoggedDomain {
    assert(this.#localDomain !== null, 'the domain was found');
    const { uuid, xml, isSaved, firmwareState, autostart, snapshots } = this.#localDomain;
    const options = this.#options;
    const previousDomain = this.knowledge.domains.get(this.vm);
    const { lastEpoch: epoch = 0 } = this.knowledge.log().histories.get(this.vm) ?? {};
    const declared = options.sharedDisks
      ? { sharedDisks: options.sharedDisks }
      : (previousDomain?.spec ?? { sharedDisks: [] });
    const currentAt =
      previousDomain === null || options.disksAreCurrent
        ? this.#historyRevision
        : previousDomain.spec.currentAt;
    const host = this.knowledge.self;
    const isInstalled = isInstalledHere(this.vm, this.knowledge);
    const lacksAutostart = previousDomain?.autostart && !isInstalled;
    const loggedSnapshots = previousDomain?.spec.snapshots;
    const localSnapshots = snapshots.ok ? snapshots.value : loggedSnapshots;
    // A domain that was defined by hand after its home died has yet to get the log's snapshots.
    const lacksSnapshots = !isInstalled && !localSnapshots && loggedSnapshots !== undefined;
    return {
      spec: {
        kind: 'libvirt',
        uuid,
        xml,
        ...sharedDisksWithSetting(declared, sharedDirectoriesOf(this.knowledge.settings())),
        host,
        epoch,
        isSaved,
        firmwareState,
        currentAt,
        snapshots: lacksSnapshots ? loggedSnapshots : localSnapshots,
        isInstalled: lacksSnapshots ? undefined : true,
      },
      autostart: options.autostart ?? (autostart || lacksAutostart === true),
    };
  }
}

function noSuchDomainError(vm: string, host: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_UNKNOWN', `libvirt on "${host}" has no domain "${vm}"`, {
    hint: 'See its domains with: virsh list --all',
  });
}

function hostsUnreachableError(vm: string, hosts: readonly string[]): DwcpError {
  const what = `cannot adopt "${vm}" while ${hosts.join(', ')} cannot be reached: libvirt there could start a copy of it`;
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', what, {
    hint: 'Start the agent there, or remove that host with: dwcp group remove',
  });
}

function pbftUnsupportedError(): DwcpError {
  const what = 'cannot adopt a domain while the cluster runs pbft';
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Only one host can read its definition, and pbft trusts no single host. Adopt it under raft.',
  });
}
