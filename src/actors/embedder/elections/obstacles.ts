/** What keeps a host from proposing a change of a lease. */

import { LEASE_LIMITS, type LeaseChange } from '../../../ports/ownership/collections.ts';
import { FORMAT_5 } from '../../../protocols/ownership/formats.ts';
import { formatPendingError } from '../../../protocols/ownership/upgrade.ts';
import { DwcpError } from '../../../util/errors.ts';
import type { ProtocolDependencies } from '../../protocols.ts';

const CLUSTER_STARTUP_GRACE_US = 10_000_000;

/**
 * An error needs an operator, whereas `passing` ends by itself or with the return of a quorum. The
 * host has wanted a lease since `leaseWantedSinceUs`.
 */
export function leaseChangeObstacle(
  change: LeaseChange,
  leaseWantedSinceUs: number,
  { ownership, applied, clock }: ProtocolDependencies,
): DwcpError | 'passing' | null {
  const { machine } = applied;
  if (ownership.hasCaughtUp?.() === false) return 'passing';
  if (machine.eraVoting.era.engine === 'pbft') return noLeasesUnderPbftError();
  const { leader, voters } = ownership.group();
  if (!machine.format.hasLeases) {
    const hostsWithoutLeases = machine.upgrade.hostsWithout(FORMAT_5);
    if (hostsWithoutLeases.length > 0) {
      // The hosts of a new cluster start one after another, which is no fault.
      const isStarting = hostsWithoutLeases.every((host) => machine.lastBootOf(host) === null);
      return isStarting && clock.nowUs() < leaseWantedSinceUs + CLUSTER_STARTUP_GRACE_US
        ? 'passing'
        : formatPendingError('hold elections', hostsWithoutLeases);
    }
    // A removed voter may lack leases, and must keep its links while its vote is needed.
    const isReconfiguring = applied.status?.isReconfiguring === true;
    if (isReconfiguring || !voters.every((voter) => machine.hosts.has(voter))) return 'passing';
    if (!machine.upgrade.canUse(FORMAT_5)) return 'passing';
  }
  if (change.type === 'acquire' && !machine.leases.hasCapacityFor(change.name))
    return tooManyLeasesError();
  return leader === null ? 'passing' : null;
}

export function noLeasesUnderPbftError(): DwcpError {
  const why = 'no single host is trusted to say that a lease has expired';
  const what = `elections are not available under consensus "pbft": ${why}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Let every voter do the work and submit the same writes, or switch the cluster to Raft.',
  });
}

function tooManyLeasesError(): DwcpError {
  const what = `new elections wait, because the cluster has its limit of ${LEASE_LIMITS.leases} leases`;
  return new DwcpError('ERR_DWCP_LIMIT', what, {
    hint: 'End some candidacies through their signal, or remove a dead holder with: dwcp group remove',
  });
}
