/** Decides whether a host may force a recovery, from what it and the hosts that it reaches know. */
import { DwcpError } from '../../util/errors.ts';
import type { OwnershipMachine } from '../ownership/machine.ts';
import { directoryIdOf } from '../ownership/upgrade.ts';
import type { Survivor } from './survivors.ts';

const COMMAND = 'dwcp group recover --host-is-fenced';

/** False for a reinstalled host, which has the name of a member but none of its records. */
export function isMember({ host, directoryId }: Survivor, last: OwnershipMachine): boolean {
  return directoryIdOf(last.bootOf(host)?.nonce ?? '') === directoryId;
}

/** `last` is the state at the end of the log of `localSurvivor`. */
export function refusalToRecover(
  localSurvivor: Survivor,
  peers: readonly Survivor[],
  last: OwnershipMachine,
): DwcpError | null {
  const all = [localSurvivor, ...peers];
  const leader = all.find((each) => each.leader !== null)?.leader ?? null;
  if (leader !== null) return hasQuorum(`"${leader}" leads it`);
  if (peers.some(({ isRecovering }) => isRecovering)) return recoveryInProgressError();
  const ahead = peers.find((peer) => isAhead(peer, localSurvivor));
  if (ahead !== undefined) {
    const what = `"${ahead.host}" has more of the cluster's log than "${localSurvivor.host}"`;
    return cannotRecoverError(what, `Run on ${ahead.host}: ${COMMAND}`);
  }
  const hasLog = localSurvivor.lastIndex > 0 || localSurvivor.lastTerm > 0;
  if (!hasLog || !last.isUpgraded || !isMember(localSurvivor, last))
    return noUsableLogError(localSurvivor.host);
  const voters = last.hosts.voters();
  const present = all.filter((each) => voters.includes(each.host) && isMember(each, last));
  if (2 * present.length > voters.length) {
    return hasQuorum(`${present.length} of its ${voters.length} voters are reachable`);
  }
  const isAbsent = (host: string): boolean =>
    last.hosts.has(host) && !all.some((each) => each.host === host);
  for (const peer of peers) {
    const alive = peer.linked.find(isAbsent);
    if (alive === undefined) continue;
    const what = `"${alive}" is not off: it is connected to "${peer.host}", though not to "${localSurvivor.host}"`;
    return cannotRecoverError(what, `Fix the network or power ${alive} off, then run: ${COMMAND}`);
  }
  return null;
}

/** Raft's comparison of two logs, except that what a host has applied is certainly committed. */
function isAhead(peer: Survivor, localSurvivor: Survivor): boolean {
  if (peer.era !== localSurvivor.era) return peer.era > localSurvivor.era;
  if (peer.appliedIndex > localSurvivor.lastIndex) return true;
  if (localSurvivor.appliedIndex > peer.lastIndex) return false;
  return (peer.lastTerm - localSurvivor.lastTerm || peer.lastIndex - localSurvivor.lastIndex) > 0;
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
    `${hosts.join(', ')} is connected but does not answer: it may hang, or run an older release`,
    `Upgrade or restart that agent, or power its host off. Then run: ${COMMAND}`,
  );
}

function hasQuorum(why: string): DwcpError {
  return cannotRecoverError(
    `it has a quorum: ${why}`,
    'To take the VMs of a dead host: dwcp host claim HOST --host-is-fenced. If voters have only just failed, wait a minute and check "dwcp status".',
  );
}

function noUsableLogError(host: string): DwcpError {
  return cannotRecoverError(
    `"${host}" has no usable copy of its log`,
    'Run the command on a surviving voter of a cluster whose hosts were all upgraded. If there is none, set up a new cluster and run: dwcp restore FILE',
  );
}

function cannotRecoverError(why: string, hint: string): DwcpError {
  return new DwcpError('ERR_DWCP_CONFIG', `cannot recover the cluster: ${why}`, { hint });
}
