/**
 * The last check before a VM's process starts. A host may stall between deciding on a start and
 * registering the VM, or wait for the embedder's `prepare`. Meanwhile the VM may be stopped, or run
 * elsewhere and write to other files. Once the registration is applied, no other host can run the VM.
 */

import type { StoredSpec } from '../../ports/vms.ts';
import { DwcpError } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import { unconfirmedStartError } from '../recovery/unconfirmed.ts';
import { type ExpectDomainAction, homeHostOf } from './domains/knowledge.ts';
import { hostDrainedError, hostShuttingDownError } from './errors.ts';
import type { BootAction, HostKnowledge } from './procedure.ts';
import { isRestartWanted, lastRunEnd, wouldStopChangeState } from './restart/wanted.ts';
import { refusalToStayStopped, type StayStoppedPlan } from './stopped/departure.ts';
import { loggedWriterRefusal } from './writers/verdict.ts';

/** An embedder may adopt a VM on a host that takes no others, so only a change cancels that. */
interface AdoptionPlan {
  readonly type: 'adopt';
  /** As in `BootAction`. */
  readonly isCancellableByStop: boolean;
  readonly wasDrained: boolean;
  readonly wasHostShuttingDown: boolean;
}

/** What a start was decided on, by dwcp, by `virsh start` or by the embedder's `adopt`. */
export type StartPlan = BootAction | ExpectDomainAction | AdoptionPlan | StayStoppedPlan;

/**
 * The action that boots the VM from `spec`. It notes the current version of the VM's definition and
 * disks, so that a later change can be detected; `spec` must have been made from that version.
 */
export function bootAction(vm: string, spec: StoredSpec, knowledge: HostKnowledge): BootAction {
  return { type: 'boot', spec, version: knowledge.bootInputsVersion(vm) };
}

export function adoptionPlan(vm: string, knowledge: HostKnowledge): StartPlan {
  return {
    type: 'adopt',
    isCancellableByStop: wouldStopChangeState(vm, knowledge),
    wasDrained: knowledge.isDrained(knowledge.self),
    wasHostShuttingDown: knowledge.isShuttingDown(),
  };
}

/** Why this host takes no VM now, or null if it does. */
export function hostUnavailableRefusal(
  { self, isDrained, isShuttingDown }: HostKnowledge,
  adoption?: AdoptionPlan,
): DwcpError | null {
  if (isShuttingDown() && !adoption?.wasHostShuttingDown) return hostShuttingDownError(self);
  return isDrained(self) && !adoption?.wasDrained ? hostDrainedError(self) : null;
}

/**
 * Returns an error if something that the start was planned on has changed since, or null if the
 * VM's process may start. Call it after this host is registered as the VM's owner.
 */
export function refusalToStartProcess(
  vm: string,
  plan: StartPlan,
  knowledge: HostKnowledge,
  wasPrepared = false,
): DwcpError | null {
  if (plan.type === 'stayStopped') return refusalToStayStopped(vm, plan, knowledge);
  const canPlanBeOverruled = plan.type !== 'adopt' || wasPrepared;
  const refusal = canPlanBeOverruled ? overruledStartRefusal(vm, plan, knowledge) : null;
  if (refusal !== null || plan.type === 'adopt') return refusal;
  if (plan.type === 'expectDomain') return domainStartRefusal(vm, knowledge);
  if (knowledge.bootInputsVersion(vm) === plan.version)
    return loggedWriterRefusal(vm, plan.spec, knowledge);
  const what = `the definition or the disks of "${vm}" changed while "${knowledge.self}" was starting it`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: `Nothing was started. Try again: ${shell`dwcp vm start ${vm}`}`,
  });
}

/** Null unless a stop, a drain or the host's shutdown has come since the start began. */
function overruledStartRefusal(
  vm: string,
  plan: Exclude<StartPlan, StayStoppedPlan>,
  knowledge: HostKnowledge,
): DwcpError | null {
  // A failover that has claimed its VM goes on, because nobody would start that VM otherwise.
  const isClaimed = knowledge.log().get(vm)?.by.type === 'claimed';
  const hostRefusal = hostUnavailableRefusal(knowledge, plan.type === 'adopt' ? plan : undefined);
  if (hostRefusal !== null && !isClaimed) return hostRefusal;
  if (plan.type === 'boot' && plan.isRestart && !isRestartWanted(vm, knowledge))
    return restartNoLongerWantedError(vm);
  return plan.isCancellableByStop ? stoppedDuringStartRefusal(vm, knowledge) : null;
}

/** libvirt starts the definition that it has, so a newer one in the log is no reason to refuse. */
function domainStartRefusal(vm: string, knowledge: HostKnowledge): DwcpError | null {
  const { self, domains, log } = knowledge;
  const spec = domains.get(vm)?.spec;
  if (spec !== undefined && homeHostOf(spec, log().histories.get(vm)) === self)
    return unconfirmedStartError(vm, log()) ?? loggedWriterRefusal(vm, spec, knowledge);
  return new DwcpError('ERR_DWCP_NOT_OWNER', `"${vm}" has just run on another host`, {
    hint: 'Start it with: dwcp vm start',
  });
}

/** For a start that began before the VM was stopped. Null if no stop has come. */
export function stoppedDuringStartRefusal(vm: string, knowledge: HostKnowledge): DwcpError | null {
  if (lastRunEnd(vm, knowledge)?.ending !== 'stopped') return null;
  return new DwcpError('ERR_DWCP_GUEST_STATE', `"${vm}" was stopped while it was starting`, {
    hint: `Nothing was started. If it should run: ${shell`dwcp vm start ${vm}`}`,
  });
}

export function restartNoLongerWantedError(vm: string): DwcpError {
  const what = `"${vm}" was stopped or started elsewhere during its restart`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'See where the VM is with: dwcp vm list --all',
  });
}
