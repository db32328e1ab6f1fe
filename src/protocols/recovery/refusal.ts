/** Decides whether a host may force a recovery, from what it and the hosts that it reaches know. */
import { DwcpError } from '../../util/errors.ts';
import type { OwnershipMachine } from '../ownership/machine.ts';
import { findReachableQuorum } from './reachable-quorum.ts';
import { hasNewerLog, isOriginalMember, type Survivor } from './survivors.ts';

const RECOVER_COMMAND = 'dwcp group recover --host-is-fenced';

/** `lastState` is the state at the end of the log of `localSurvivor`. */
export function refusalToRecover(
  localSurvivor: Survivor,
  peers: readonly Survivor[],
  lastState: OwnershipMachine,
): DwcpError | null {
  const all = [localSurvivor, ...peers];
  const leader = all.find((each) => each.leader !== null)?.leader ?? null;
  if (leader !== null) return stillHasQuorumError(`"${leader}" leads it`);
  if (peers.some(({ isRecovering }) => isRecovering)) return recoveryInProgressError();
  const peerWithNewerLog = peers.find((peer) => hasNewerLog(peer, localSurvivor));
  if (peerWithNewerLog !== undefined) {
    const what = `"${peerWithNewerLog.host}" has more of the cluster's log than "${localSurvivor.host}"`;
    return cannotRecoverError(what, `Run on ${peerWithNewerLog.host}: ${RECOVER_COMMAND}`);
  }
  const hasLog = localSurvivor.lastIndex > 0 || localSurvivor.lastTerm > 0;
  const members = all.filter((each) => isOriginalMember(each, lastState));
  if (!hasLog || !lastState.format.hasIdentity || members.length === 0)
    return noUsableLogError(localSurvivor.host);
  // A removed or reinstalled host may recover the cluster only to save entries that no member has.
  const upToDateMember = members.find((each) => !hasNewerLog(localSurvivor, each));
  if (upToDateMember !== undefined && !members.includes(localSurvivor)) {
    const what = `"${localSurvivor.host}" was removed or reinstalled, or has not finished joining`;
    return cannotRecoverError(what, `Run on ${upToDateMember.host}: ${RECOVER_COMMAND}`);
  }
  const quorum = findReachableQuorum(all, lastState);
  if (quorum !== null) {
    return stillHasQuorumError(
      `${quorum.reachableCount} of its ${quorum.voterCount} voters are reachable`,
    );
  }
  const isAbsent = (host: string): boolean =>
    lastState.hosts.has(host) && !all.some((each) => each.host === host);
  for (const peer of peers) {
    const liveAbsentHost = peer.linked.find(isAbsent);
    if (liveAbsentHost === undefined) continue;
    const what = `"${liveAbsentHost}" is not off: it is connected to "${peer.host}", though not to "${localSurvivor.host}"`;
    return cannotRecoverError(
      what,
      `Fix the network or power ${liveAbsentHost} off, then run: ${RECOVER_COMMAND}`,
    );
  }
  return null;
}

export function pbftUnsupportedError(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_UNSUPPORTED',
    'cannot recover the cluster: it runs pbft, which trusts no single host',
    {
      hint: 'Bring enough voters back. Otherwise save the definitions with "dwcp backup FILE", set up a new cluster, and run: dwcp restore FILE',
    },
  );
}

export function recoveryInProgressError(): DwcpError {
  return cannotRecoverError(
    'another recovery is in progress',
    'Wait for it, then check: dwcp status',
  );
}

export function unresponsiveHostsError(hosts: readonly string[]): DwcpError {
  return cannotRecoverError(
    `${hosts.join(', ')} is connected but does not answer`,
    `Restart that agent, or power its host off. Then run: ${RECOVER_COMMAND}`,
  );
}

function stillHasQuorumError(why: string): DwcpError {
  return cannotRecoverError(
    `it has a quorum: ${why}`,
    'To take the VMs of a dead host: dwcp host claim HOST --host-is-fenced. If voters have only just failed, wait a minute and check "dwcp status".',
  );
}

function noUsableLogError(host: string): DwcpError {
  return cannotRecoverError(
    `"${host}" has no usable copy of its log`,
    'Run the command on a surviving voter of a cluster whose hosts have all started. If there is none, set up a new cluster and run: dwcp restore FILE',
  );
}

function cannotRecoverError(why: string, hint: string): DwcpError {
  return new DwcpError('ERR_DWCP_CONFIG', `cannot recover the cluster: ${why}`, { hint });
}
