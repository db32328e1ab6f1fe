/** The VMs of the cluster that do not do what was asked, for the status, the lists and the metrics. */

import type { DwcpNode } from '../api/node.ts';
import type { GroupMember } from '../api.ts';
import type { VmProblemCause } from '../ports/vm-problems.ts';
import type { VmSurvival } from '../ports/vms.ts';
import { vmProblemError } from '../protocols/vms/problems.ts';
import { shell } from '../util/shell.ts';
import { isProtectedWithoutTarget } from './survival.ts';

export interface VmProblem {
  readonly vm: string;
  /** What the VM's host reports, or what this host can tell without it. */
  readonly cause: VmProblemCause | 'waiting' | 'hostUnreachable';
  /** The reason and the way out. */
  readonly text: string;
}

export function vmProblemsOf(node: DwcpNode): readonly VmProblem[] {
  const members = node.groupMembers();
  const waiting = (node.waitingVms?.() ?? []).map(({ vm, waitsFor }): VmProblem => {
    return { vm, cause: 'waiting', text: `${vm} should run: ${waitsFor}` };
  });
  const waitingVms = new Set(waiting.map(({ vm }) => vm));
  const unreachable = members
    .filter(isUnreachable)
    .flatMap((member) => unreachableVmsOf(member, node));
  const reachable = members.filter((member) => !isUnreachable(member));
  const reported = reachable.flatMap((member) => reportedProblemsOf(member, node));
  const namedVms = new Set([...waitingVms, ...reported.map(({ vm }) => vm)]);
  return [
    ...reported,
    ...waiting,
    ...unreachable.filter(({ vm }) => !waitingVms.has(vm)),
    ...protectedVmsWithoutTarget(reachable, node).filter(({ vm }) => !namedVms.has(vm)),
  ];
}

export function isUnreachable({ health, connected }: GroupMember): boolean {
  return health === 'dead' || connected === false;
}

function reportedProblemsOf({ host, record }: GroupMember, node: DwcpNode): readonly VmProblem[] {
  const problems = record?.vmProblems ?? [];
  const unprotected = problems.filter(({ cause }) => cause === 'unprotected').map(({ vm }) => vm);
  const survivals = unprotected.length === 0 ? [] : node.vms.survival(unprotected);
  return problems.map(({ vm, cause }) => {
    const { message, hint } = vmProblemError(vm, host, cause);
    const survival = survivals.find((each) => each.vm === vm);
    const obstacle = survival?.obstacle ?? survival?.risk;
    return { vm, cause, text: obstacle ? `${message}: ${obstacle}` : `${message}. ${hint}` };
  });
}

function protectedVmsWithoutTarget(
  members: readonly GroupMember[],
  node: DwcpNode,
): readonly VmProblem[] {
  const hostByVm = new Map(members.flatMap(({ host, vms }) => vms.map((vm) => [vm, host])));
  return node.vms
    .survival([...hostByVm.keys()])
    .filter(isProtectedWithoutTarget)
    .map(({ vm, risk }) => {
      const { message } = vmProblemError(vm, hostByVm.get(vm) ?? '', 'unprotected');
      return { vm, cause: 'unprotected', text: `${message}: ${risk}` };
    });
}

function unreachableVmsOf({ host, vms }: GroupMember, node: DwcpNode): readonly VmProblem[] {
  return node.vms.survival(vms).map((survival) => {
    const { vm } = survival;
    const next = describeOutlook(survival, host);
    const text = `the state of "${vm}" is unknown, because ${host} is unreachable. ${next}`;
    return { vm, cause: 'hostUnreachable', text };
  });
}

function describeOutlook(survival: VmSurvival, host: string): string {
  const { vm, by, risk, riskCause, countdownMs } = survival;
  const wayOut = `bring ${host} back, or power it off and run: ${shell`dwcp vm claim ${vm} --host-is-fenced`}`;
  if (riskCause === 'stopping') return `It was asked to stop, and stays off. To run it, ${wayOut}`;
  if (risk !== null)
    return `It will not fail over as things stand, because ${risk}. Otherwise ${wayOut}`;
  if (countdownMs !== null)
    return `It fails over in ${Math.ceil(countdownMs / 1000)} s, unless ${host} returns`;
  return `${by === null ? 'It will not fail over, so' : 'Unless it fails over,'} ${wayOut}`;
}
