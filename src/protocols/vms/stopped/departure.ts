/**
 * The source's part before and after the migration of a stopped VM. In between, the VM is registered
 * as stopped. That keeps every host from starting it, also by a failover.
 */

import type { LoggedVm } from '../../../ports/stopped-vm.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { FORMAT_6 } from '../../ownership/formats.ts';
import { deletedDomainError, isDeletedDomain } from '../domains/mirror.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  SINGLE_WAIT,
  type VmEffects,
  type VmInput,
} from '../procedure.ts';
import { isRestartWanted, isStopping } from '../restart/wanted.ts';
import { hostOfStoppedVm } from './host.ts';

/** How long a VM that has ended or arrived may take to leave the log. */
const UNREGISTER_TIMEOUT_MS = 10_000;

/** The `StartPlan` that registers a VM only to migrate it. */
export interface StayStoppedPlan {
  readonly type: 'stayStopped';
  /** As in `BootAction`. */
  readonly version: string;
}

export interface FoundStoppedVm {
  readonly logged: LoggedVm;
  readonly plan: StayStoppedPlan;
}

type Phase = 'catchingUp' | 'awaitingEnd' | 'following';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['catchingUp'],
  catchingUp: ['awaitingEnd', 'following', 'ended'],
  awaitingEnd: ['following', 'ended'],
  following: ['ended'],
  ended: [],
};

/** Fails unless the VM is stopped, and this host could start it from its current files. */
export class FindStoppedVm extends Procedure<Phase, FoundStoppedVm> {
  constructor(vm: string, knowledge: HostKnowledge) {
    super(vm, knowledge, TRANSITIONS);
  }

  protected advance(phase: Phase | 'new', input: VmInput): VmEffects<FoundStoppedVm> {
    const { vm, knowledge } = this;
    const { self, log } = knowledge;
    if (phase === 'new') return this.enter('catchingUp', { type: 'catchUp' });
    const isEnding = log().get(vm)?.owner === self && !knowledge.hasProcess(vm);
    if (isEnding && phase === 'catchingUp')
      return this.enter('awaitingEnd', { type: 'watchLog', timeoutMs: UNREGISTER_TIMEOUT_MS });
    if (isEnding && input.type === 'logChanged') return [];
    if (phase === 'following' && input.type !== 'done') return [];
    const refusal = refusalToDepart(vm, knowledge);
    if (refusal !== null) return this.fail(refusal);
    // The log must know of a `virsh edit` or `managedsave`, and of this home before the VM registers.
    if (phase !== 'following' && knowledge.domains.get(vm) !== null)
      return this.enter('following', { type: 'ask', host: self, request: { type: 'follow', vm } });
    const spec = knowledge.bootSpec(vm, self);
    if (!spec.ok) return this.fail(spec.error);
    const { images = [], lastEpoch = 0 } = log().histories.get(vm) ?? {};
    const writtenFiles = knowledge.disksOf(spec.value).map(({ location }) => location);
    return this.succeed({
      logged: { name: vm, spec: spec.value, writtenFiles, images, lastEpoch },
      plan: { type: 'stayStopped', version: knowledge.bootInputsVersion(vm) },
    });
  }
}

function refusalToDepart(vm: string, knowledge: HostKnowledge): DwcpError | null {
  const { self, log } = knowledge;
  const refusal = (what: string, hint: string): DwcpError =>
    new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint });
  if (!log().format.movesStoppedVms) return oldHostsError(vm, knowledge);
  const owner = log().get(vm)?.owner;
  if (owner !== undefined)
    return refusal(`"${vm}" is in use on "${owner}"`, 'See its state with: dwcp vm list --all');
  if (isDeletedDomain(vm, knowledge)) return deletedDomainError(vm);
  const host = hostOfStoppedVm(vm, knowledge) ?? self;
  if (host !== self)
    return refusal(`"${vm}" is stopped on "${host}", not on "${self}"`, 'Migrate it from there.');
  if (isRestartWanted(vm, knowledge)) {
    const hint = `Wait until it runs, or leave it off: ${shell`dwcp vm stop ${vm}`}`;
    return refusal(`"${vm}" is about to be restarted`, hint);
  }
  if (knowledge.domains.get(vm)?.spec.isSaved !== true) return null;
  return refusal(
    `"${vm}" has saved memory on "${self}", which does not migrate`,
    `Start it, and then migrate it. Or drop that memory: ${shell`virsh managedsave-remove ${vm}`}`,
  );
}

/** Call it once the VM is registered. Null unless it has run or changed since `plan` was made. */
export function refusalToStayStopped(
  vm: string,
  plan: StayStoppedPlan,
  knowledge: HostKnowledge,
): DwcpError | null {
  const isUnchanged = knowledge.bootInputsVersion(vm) === plan.version;
  return isUnchanged && isStopping(vm, knowledge) ? null : changedWhileStoppedError(vm);
}

export function changedWhileStoppedError(vm: string): DwcpError {
  const what = `the definition, snapshots or files of "${vm}" changed during its migration`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'It stays where it was. Migrate it again.',
  });
}

function oldHostsError(vm: string, { log }: HostKnowledge): DwcpError {
  const hosts = log()
    .hosts.list()
    .map(({ host }) => host)
    .filter((host) => !FORMAT_6.isSupportedBy(log().lastBootOf(host)?.nonce ?? ''));
  const what = `"${vm}" is stopped, and a stopped VM cannot migrate while the cluster has hosts that last ran dwcp 0.3.0 (${hosts.join(', ') || 'the upgrade is under way'})`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Upgrade every host, or start the VM and migrate it while it runs.',
  });
}

/** Waits until the VM can start again after its migration. It gives up if that takes long. */
export class AwaitUnregistered extends Procedure<'waiting', void> {
  constructor(vm: string, knowledge: HostKnowledge) {
    super(vm, knowledge, SINGLE_WAIT);
  }

  protected advance(phase: 'waiting' | 'new', input: VmInput): VmEffects<void> {
    if (!isStopping(this.vm, this.knowledge)) return this.succeed();
    if (phase === 'new')
      return this.enter('waiting', { type: 'watchLog', timeoutMs: UNREGISTER_TIMEOUT_MS });
    return input.type === 'timeout' ? this.succeed() : [];
  }
}
