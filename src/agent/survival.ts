/** What the status says about the VMs that would, or would not, survive their host. */

import type { DwcpNode } from '../api/node.ts';
import type { VmSurvival } from '../ports/vms.ts';
import { PROTECTION_VOTERS_MIN } from '../protocols/vms/protection/obstacles.ts';

const RISKS_SHOWN_MAX = 8;

/** For each VM that has an owner. */
export function survivalOfOwnedVms(node: DwcpNode): readonly VmSurvival[] {
  return node.vms.survival(node.owners().map(({ vm }) => vm));
}

/** That is a problem. A missing quorum is none of its own, because the hosts that are down are. */
export function isProtectedWithoutTarget({ isProtectionWanted, riskCause }: VmSurvival): boolean {
  return isProtectionWanted && riskCause === 'noHost';
}

export function survivalWarnings(node: DwcpNode): readonly string[] {
  const all = survivalOfOwnedVms(node);
  const isNoneMeantTo = all.every(({ by, isProtectionWanted }) => !by && !isProtectionWanted);
  // A smaller cluster cannot change that, and one of two has its own warning.
  if (all.length > 0 && isNoneMeantTo && node.group().voters.length >= PROTECTION_VOTERS_MIN)
    return [
      'no VM would fail over if its host died; configure fencing, or run: dwcp vm protect --all',
    ];
  const vmsByRisk = new Map<string, string[]>();
  for (const survival of all) {
    const { vm, risk, riskCause } = survival;
    const hasOwnWarning = riskCause === 'stopping' || riskCause === 'suspended';
    if (risk === null || hasOwnWarning || isProtectedWithoutTarget(survival)) continue;
    if (!vmsByRisk.has(risk)) vmsByRisk.set(risk, []);
    vmsByRisk.get(risk)?.push(vm);
  }
  return [...vmsByRisk].slice(0, RISKS_SHOWN_MAX).map(([risk, [vm, ...others]]) => {
    const more = others.length === 0 ? '' : ` and ${others.length} more`;
    return `if ${more ? 'their' : 'its'} host failed now, ${vm}${more} would not fail over, because ${risk}`;
  });
}
