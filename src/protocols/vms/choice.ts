/** Whether a VM may start at all, and on which host. */
import type { HostVerdict, PlacementRule } from '../../ports/placement.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import {
  type Cluster,
  findHostFacts,
  type HostFacts,
  hostOfVm,
  type VmFacts,
} from '../placement/cluster.ts';
import { smallestConflictingRuleSet } from '../placement/conflict.ts';
import { rankHostsForStart } from '../placement/verdicts.ts';
import { hostDrainedError, hostShuttingDownError } from './errors.ts';
import type { HostKnowledge } from './procedure.ts';

const RULES_OF_A_VM: readonly PlacementRule[] = ['label', 'near', 'apart', 'together', 'spread'];

export interface HostPreference {
  readonly requestedHost?: string | undefined;
  readonly avoidedHosts?: readonly string[];
  /** Chosen if it can run the VM. */
  readonly firstChoice?: string | undefined;
  /** Chosen only if no other host can run the VM. */
  readonly lastResort?: string | undefined;
}

/**
 * Refuses a start that could create a second copy. Returns null if no host has a process of the VM
 * and its `owner`, if any, is reachable.
 */
export function secondCopyRefusal(
  vm: string,
  owner: string | null,
  cluster: Cluster,
): DwcpError | null {
  const runningHost = hostOfVm(cluster, vm);
  if (runningHost !== undefined) {
    if (isFrozenOn(runningHost, vm)) return frozenCopyError(vm, runningHost.name);
    const state = isStartingOn(runningHost, vm) ? 'is starting' : 'runs';
    const what = `"${vm}" ${state} on "${runningHost.name}" already`;
    return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
      hint: `To migrate it, run "${shell`dwcp migrate ${vm} --to HOST`}". To stop it: ${shell`dwcp vm stop ${vm}`}`,
    });
  }
  if (owner === null || findHostFacts(cluster, owner) !== undefined) return null;
  const what = `"${vm}" may still run on "${owner}", which does not answer`;
  return new DwcpError('ERR_DWCP_NOT_OWNER', what, {
    hint: `Make sure that ${owner} is off, and then: ${shell`dwcp vm claim ${vm} --host-is-fenced --from ${owner}`}`,
  });
}

function isFrozenOn({ vms }: HostFacts, vm: string): boolean {
  return vms.some(({ name, isFrozen }) => name === vm && isFrozen);
}

function frozenCopyError(vm: string, host: string): DwcpError {
  const what = `a migration of "${vm}" has left a frozen copy on "${host}"`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: `See what it waits for, and how to claim the VM if its destination is dead, by running on ${host}: dwcp migrations`,
  });
}

export function isStartingOn({ vms }: HostFacts, vm: string): boolean {
  return vms.some(({ name, isStarting }) => name === vm && isStarting);
}

/**
 * Picks the best host that the rules allow and on which the VM can boot. Failover capacity
 * influences the choice but never forbids a start, because it is reserved precisely for restarting
 * VMs.
 */
export function chooseHost(
  vm: VmFacts,
  cluster: Cluster,
  { requestedHost, avoidedHosts, firstChoice, lastResort }: HostPreference,
  { bootSpec, log }: Pick<HostKnowledge, 'bootSpec' | 'log'>,
): Outcome<string> {
  const hosts = rankHostsForStart(vm, cluster).filter(
    ({ host }) => host === (requestedHost ?? host) && !avoidedHosts?.includes(host),
  );
  if (hosts.length === 0 && requestedHost !== undefined)
    return failed(missingHostError(requestedHost, log().hosts.has(requestedHost)));
  if (requestedHost !== undefined && cluster.drained?.includes(requestedHost))
    return failed(hostDrainedError(requestedHost));
  if (requestedHost && cluster.shuttingDown?.includes(requestedHost))
    return failed(hostShuttingDownError(requestedHost));
  const allowed = hosts.filter(({ refusals }) => refusals.every(({ rule }) => rule === 'reserve'));
  const rankOf = ({ host }: HostVerdict): number =>
    Number(host === lastResort) - Number(host === firstChoice);
  allowed.sort((a, b) => rankOf(a) - rankOf(b));
  let firstBootError: DwcpError | null = null;
  for (const { host } of allowed) {
    const spec = bootSpec(vm.name, host);
    if (spec.ok) return succeeded(host);
    firstBootError ??= spec.error;
  }
  if (firstBootError !== null) return failed(firstBootError);
  return failed(placementError(vm.name, hosts, cluster));
}

function placementError(vm: string, hosts: readonly HostVerdict[], cluster: Cluster): DwcpError {
  const refusals = hosts.flatMap((verdict) => verdict.refusals);
  if (refusals.length === 0)
    return new DwcpError('ERR_DWCP_PLACEMENT', `no other host answers that could run "${vm}"`, {
      hint: 'See the hosts with: dwcp host list',
    });
  const [kept] = cluster.keptRoom ?? [];
  const rival = kept ? `, after the more urgent "${kept.vm}"` : '';
  const what = `no host can run "${vm}" because of the placement rules: ${smallestConflictingRuleSet(refusals).join(' and ')}${rival}`;
  const reasons = refusals.slice(0, 5).map(({ host, reason }) => `On ${host}, ${reason}.`);
  if (refusals.some(({ rule }) => RULES_OF_A_VM.includes(rule)))
    reasons.unshift(
      `Add a host that fits, or drop its rules with "${shell`dwcp vm set ${vm} --clear`}".`,
    );
  if (refusals.some(({ rule }) => rule === 'room'))
    reasons.push(
      'To let a host promise more memory than it has, raise memoryOvercommit in its configuration.',
    );
  return new DwcpError('ERR_DWCP_PLACEMENT', what, { hint: reasons.join(' ') });
}

function missingHostError(host: string, isMember: boolean): DwcpError {
  const what = isMember ? `host "${host}" does not answer` : `the cluster has no host "${host}"`;
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', what, {
    hint: 'See the hosts, and which of them are reachable, with: dwcp host list',
  });
}

/** The reader knows that the host is down. What they need to learn is which file ties the VM to it. */
export function diskHostUnreachableError(
  vm: string,
  diskHost: string,
  { self, bootSpec }: HostKnowledge,
): DwcpError {
  const here = bootSpec(vm, self);
  const detail = here.ok ? '' : `: ${here.error.message}`;
  const what = `"${vm}" can start only on "${diskHost}", which has its local disks or state, and is unreachable${detail}`;
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', what, {
    hint: `Bring ${diskHost} back, and then run: ${shell`dwcp vm start ${vm}`}`,
  });
}
