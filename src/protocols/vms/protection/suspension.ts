/** A suspension of failover, as operators see it. */

import type { FailoverSuspension } from '../../../ports/failover-suspension.ts';
import { DwcpError } from '../../../util/errors.ts';
import { FORMAT_7 } from '../../ownership/formats.ts';
import type { ReplicatedState } from '../../ownership/state.ts';
import { listNames } from '../fence-coverage.ts';

const RESUME_HINT = 'Resume it with: dwcp failover resume';

/** The hosts whose lease still covers a VM, and which must therefore pause it without a quorum. */
export function armedHostsOf({ hostLeases }: ReplicatedState): readonly string[] {
  return [...hostLeases.byHost]
    .filter(([, lease]) => hostLeases.vmsCoveredBy(lease).length > 0)
    .map(([host]) => host)
    .sort();
}

export function suspensionOf(log: ReplicatedState): FailoverSuspension | null {
  const { isActive, byOperator, lastLeaver, awayHosts } = log.suspension;
  if (!isActive) return null;
  return {
    isOrdered: byOperator !== null,
    by: byOperator?.by || null,
    sinceMs: byOperator?.atMs || null,
    awayHosts: lastLeaver === null ? [] : [...awayHosts].sort(),
    armedHosts: armedHostsOf(log),
  };
}

/** Why this cluster cannot suspend failover, or null. */
export function suspensionRefusal(log: ReplicatedState): DwcpError | null {
  if (log.eraVoting.era.engine === 'pbft') {
    const what = 'cannot suspend failover under PBFT, where no single host may decide that';
    return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
      hint: 'No VM is paused under PBFT. To delay fencing, raise the setting fencing.afterMs.',
    });
  }
  if (log.format.hasSuspensions) return null;
  const hosts = log.upgrade.hostsWithout(FORMAT_7).join(', ') || 'every host';
  const what = `cannot suspend failover until dwcp 0.5.0 or later has run on ${hosts}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Upgrade the agents there, or end the protection with: dwcp vm unprotect --all',
  });
}

export function suspensionWarnings(suspension: FailoverSuspension | null): readonly string[] {
  if (suspension === null) return [];
  return [describeSuspension(suspension), describeArmedHosts(suspension) ?? []].flat();
}

/** Who has suspended failover, and how it ends. */
export function describeSuspension({ isOrdered, by, awayHosts }: FailoverSuspension): string {
  const consequence = 'so no VM fails over and no host is fenced';
  if (isOrdered)
    return `failover is suspended${by ? ` by ${by}` : ''}, ${consequence}. ${RESUME_HINT}`;
  return `failover is suspended while ${listNames(awayHosts)} are away, ${consequence}. It resumes when the quorum is back`;
}

/** Null once every host has ended its lease. */
export function describeArmedHosts({ armedHosts }: FailoverSuspension): string | null {
  if (armedHosts.length === 0) return null;
  return `the lease of ${listNames(armedHosts)} has not ended, so protected VMs there still pause without a quorum. Check the agent and its links`;
}
