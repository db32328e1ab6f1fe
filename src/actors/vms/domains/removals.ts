/** Makes the log follow the deletion or the renaming of a domain in its home's libvirt. */

import type { DomainSpec } from '../../../ports/domains.ts';
import type { OwnershipAnswer } from '../../../ports/ownership/types.ts';
import { STOPPED_WITHOUT_PROCESS } from '../../../ports/ownership/wanted.ts';
import type { VmRules } from '../../../ports/placement.ts';
import { withDomainName } from '../../../protocols/libvirt/definition.ts';
import {
  isDeletedDomain,
  isInstalledHere,
  wouldAbsenceProveRemoval,
} from '../../../protocols/vms/domains/mirror.ts';
import { LOCAL_LOG_APPLY_TIMEOUT_MS } from '../../../protocols/vms/errors.ts';
import type { HostKnowledge } from '../../../protocols/vms/procedure.ts';
import { DwcpError } from '../../../util/errors.ts';
import { GUEST_NAME_RULE, isGuestName } from '../../../util/input/name.ts';
import { shell } from '../../../util/shell.ts';
import { call, type Steps, sleepUntil } from '../../../util/steps.ts';
import { changeRejectedError } from '../../consensus/change-errors.ts';
import type { Shelf } from '../../consensus/shelf.ts';
import type { Definition } from '../../definitions/definition.ts';
import type { KnowledgeDependencies } from '../knowledge.ts';

export interface RemovalDependencies extends KnowledgeDependencies {
  /** It is built from the domains, and so exists only later. */
  readonly knowledge: () => HostKnowledge;
  readonly definitions: Shelf<Definition>;
  readonly rules: Shelf<VmRules>;
}

type DomainDefinition = Definition & { readonly spec: DomainSpec };

/** More than one host has, so that an emptied libvirt loses none. */
const DELETED_DOMAINS_MAX = 1_024;
/** `virsh destroy`, `domrename` and `start` may all come before this agent has seen the exit. */
const EXIT_WAIT_US = 5_000_000;
const POLL_INTERVAL_MS = 50;

export class DomainRemovals {
  readonly #dependencies: RemovalDependencies;
  readonly #vmsBeingRenamed = new Set<string>();

  constructor(dependencies: RemovalDependencies) {
    this.#dependencies = dependencies;
  }

  *markDeleted(vm: string): Steps<void> {
    const { definitions } = this.#dependencies;
    const knowledge = this.#dependencies.knowledge();
    yield* this.#retire(vm, undefined);
    const revisionOf = (name: string): number => definitions.document(name)?.revision ?? 0;
    const newestFirst = [...definitions.names()]
      .filter((name) => isDeletedDomain(name, knowledge))
      .sort((a, b) => revisionOf(b) - revisionOf(a));
    for (const name of newestFirst.slice(DELETED_DOMAINS_MAX)) yield* this.forgetDeleted(name);
  }

  /** Frees the name, if a deleted domain has it. The XML stays in this host's data directory. */
  *forgetDeleted(vm: string): Steps<void> {
    const knowledge = this.#dependencies.knowledge();
    if (!isDeletedDomain(vm, knowledge)) return;
    // Until a rename has copied them, the old name has the VM's protection and rules.
    const { uuid, renamedTo } = knowledge.domains.get(vm)?.spec ?? {};
    if (renamedTo !== undefined && knowledge.domains.get(renamedTo)?.spec.uuid !== uuid)
      throw unfinishedRenameError(vm, renamedTo);
    yield* this.keepDefinition(vm);
    if (isDeletedDomain(vm, knowledge)) yield* this.#remove(vm);
  }

  /** Call it before the log drops what may be a domain's only definition. */
  *keepDefinition(vm: string): Steps<void> {
    const { ports } = this.#dependencies;
    const knowledge = this.#dependencies.knowledge();
    const [spec, libvirt] = [knowledge.domains.get(vm)?.spec, ports.domains];
    if (spec === undefined || libvirt === undefined) return;
    yield* call<void>((done) =>
      libvirt.keepDefinition({ name: vm, uuid: spec.uuid }, spec.xml, done),
    );
  }

  /** The VM keeps its protection, rules and autostart. After an interruption it may be called again. */
  *rename(vm: string, to: string): Steps<void> {
    const { clock } = this.#dependencies;
    const knowledge = this.#dependencies.knowledge();
    const endUs = clock.nowUs() + EXIT_WAIT_US;
    const isBusy = (): boolean => this.#vmsBeingRenamed.has(vm) || knowledge.log().get(vm) !== null;
    yield* sleepUntil(clock, () => !isBusy(), { endUs, everyMs: POLL_INTERVAL_MS });
    if (isBusy()) throw stillInUseError(vm);
    if (knowledge.domains.get(vm) === null) return;
    this.#vmsBeingRenamed.add(vm);
    try {
      yield* this.#rename(vm, to);
    } finally {
      this.#vmsBeingRenamed.delete(vm);
    }
  }

  *#rename(vm: string, to: string): Steps<void> {
    const { rules } = this.#dependencies;
    const knowledge = this.#dependencies.knowledge();
    const { spec } = this.#definitionOf(vm);
    if (knowledge.domains.get(to)?.spec.uuid !== spec.uuid) {
      // No start of the old name registers after this entry, and an earlier one is visible by then.
      if (spec.renamedTo !== to) yield* this.#retire(vm, to);
      yield* this.forgetDeleted(to);
      this.#requireFreeName(vm, to);
      yield* call<void>((done) => rules.put(to, rules.get(vm), done, { purpose: 'upkeep' }));
      yield* this.#copyDefinition(vm, to);
    }
    if (rules.get(vm) !== null) yield* call<void>((done) => rules.put(vm, null, done));
    yield* this.#remove(vm);
  }

  *#copyDefinition(vm: string, to: string): Steps<void> {
    const knowledge = this.#dependencies.knowledge();
    this.#requireFreeName(vm, to);
    if (!wouldAbsenceProveRemoval(vm, knowledge)) throw stillInUseError(vm);
    const { spec, savedHistory: _, ...rest } = this.#definitionOf(vm);
    // An earlier VM of that name may have left a history.
    const { lastEpoch: epoch = 0, revision: currentAt = 0 } =
      knowledge.log().histories.get(to) ?? {};
    const renamed = {
      xml: withDomainName(spec.xml, to),
      isDeleted: undefined,
      renamedTo: undefined,
    };
    yield* this.#put(to, { ...rest, spec: { ...spec, ...renamed, epoch, currentAt } });
  }

  #requireFreeName(vm: string, to: string): void {
    const knowledge = this.#dependencies.knowledge();
    if (!isGuestName(to)) throw renameError(vm, to, `a VM needs ${GUEST_NAME_RULE}`);
    if (knowledge.isDefined(to) || knowledge.log().get(to) !== null)
      throw renameError(vm, to, 'the cluster has another VM of that name');
  }

  /** The stop comes first, because that alone keeps every host from starting the VM by itself. */
  *#retire(vm: string, renamedTo: string | undefined): Steps<void> {
    const { self: host, ownership } = this.#dependencies;
    const knowledge = this.#dependencies.knowledge();
    if (!wouldAbsenceProveRemoval(vm, knowledge)) throw stillInUseError(vm);
    const epoch = knowledge.log().histories.get(vm)?.lastEpoch ?? 0;
    const isInstalled = isInstalledHere(vm, knowledge) || undefined;
    if (epoch > 0 && knowledge.log().format.hasWantedStates) {
      const stop = { type: 'ended', vm, host, epoch, ...STOPPED_WITHOUT_PROCESS } as const;
      const answer = yield* call<OwnershipAnswer>((done) =>
        ownership.propose([stop], LOCAL_LOG_APPLY_TIMEOUT_MS, done),
      );
      if (!answer.ok) throw changeRejectedError(answer.code);
    }
    if ((knowledge.log().histories.get(vm)?.lastEpoch ?? 0) !== epoch) throw stillInUseError(vm);
    const definition = this.#definitionOf(vm);
    const marks = { host, epoch, isInstalled, isDeleted: true, renamedTo } as const;
    yield* this.#put(vm, { ...definition, spec: { ...definition.spec, ...marks } });
  }

  *#remove(vm: string): Steps<void> {
    const registry = this.#dependencies.volumes?.registry;
    yield* this.#put(vm, null);
    if (registry) yield* call<void>((done) => registry.onDefinitionChanged(vm, null, done));
  }

  #put(vm: string, definition: Definition | null): Steps<void> {
    const { definitions } = this.#dependencies;
    return call((done) => definitions.put(vm, definition, done, { purpose: 'upkeep' }));
  }

  #definitionOf(vm: string): DomainDefinition {
    const definition = this.#dependencies.definitions.get(vm);
    if (definition?.spec.kind !== 'libvirt') throw stillInUseError(vm);
    return { ...definition, spec: definition.spec };
  }
}

function stillInUseError(vm: string): DwcpError {
  const what = `libvirt here has no domain "${vm}" any more, but the cluster is still using that VM`;
  return new DwcpError('ERR_DWCP_GUEST_BUSY', what, {
    hint: `Try again in a moment. See the VM with: ${shell`dwcp vm show ${vm}`}`,
  });
}

function unfinishedRenameError(vm: string, to: string): DwcpError {
  const what = `the name "${vm}" is not free until the cluster has followed its rename to "${to}"`;
  return new DwcpError('ERR_DWCP_GUEST_BUSY', what, {
    hint: `Try again in a moment. If another VM is called "${to}", give the domain a third name.`,
  });
}

function renameError(vm: string, to: string, why: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_STATE', `"${vm}" was renamed to "${to}", but ${why}`, {
    hint: `It cannot start until it has another name: ${shell`virsh domrename ${to} NAME`}`,
  });
}
