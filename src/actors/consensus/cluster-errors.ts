/** Errors for hosts that disagree on their cluster or its state. Each includes its remedy. */

import { VMS_WITHOUT_AGENT_HINT } from '../../ports/guard.ts';
import type { EraAndIndex } from '../../protocols/consensus/digests.ts';
import type { IntroducedHost } from '../../protocols/ownership/introduction.ts';
import type { PeerStartReport } from '../../protocols/ownership/start-verdict.ts';
import { DwcpError } from '../../util/errors.ts';
import { KEEP_OLD_DATA_DIRECTORY_HINT } from '../../util/hints.ts';

const REJOIN_HINT = 'start its agent with an empty data directory and "group: { join: true }"';

export function invalidIntroductionError(peer: string): DwcpError {
  return new DwcpError('ERR_DWCP_PROTOCOL', `"${peer}" did not say which cluster it is in`, {
    hint: 'Check that its address is that of an agent, and not of a relay.',
  });
}

/** The peer is sent the message but not the hint, so the message itself says what to do. */
export function unsupportedFormatError(peer: string, format: number): DwcpError {
  const what = `the cluster uses data format ${format}, which the release on "${peer}" does not support: upgrade dwcp on "${peer}"`;
  return new DwcpError('ERR_DWCP_VERSION', what, {
    hint: 'A cluster cannot be downgraded once all its hosts have been upgraded.',
  });
}

export function differentClustersError(localHost: IntroducedHost, peer: IntroducedHost): DwcpError {
  const [localIdentity, peerIdentity] = [localHost, peer].map(
    ({ identity }) => identity ?? 'no identity yet',
  );
  const what = `"${localHost.host}" (${localIdentity}) and "${peer.host}" (${peerIdentity}) are in two different clusters, probably because wiped hosts were bootstrapped again`;
  return new DwcpError('ERR_DWCP_IDENTITY', what, {
    hint: `Choose the cluster to keep. For each host of the other one: shut down its VMs, stop its agent, and run "dwcp host rejoin" on it. See "A second bootstrap" in docs/how-to/recovery.md. ${KEEP_OLD_DATA_DIRECTORY_HINT}`,
  });
}

/** The peer is sent the message but not the hint, so the message itself says what to do. */
export function hostExcludedError(host: string): DwcpError {
  const what = `"${host}" was declared powered off when its cluster was recovered, and takes no part until "dwcp host rejoin" is run on it`;
  return new DwcpError('ERR_DWCP_IDENTITY', what, {
    hint: 'It kills its processes of VMs that were claimed, and starts no VM.',
  });
}

/** Ends a node that must start again from its data directory. An agent does that by itself. */
export class RestartNeededError extends DwcpError {
  constructor(why: string) {
    super('ERR_DWCP_CLOSED', `the agent must restart: ${why}`, {
      hint: `Start it again with the same data directory. ${VMS_WITHOUT_AGENT_HINT}`,
    });
  }
}

/** Ends a node that would end the same way at every start, until its host rejoins the cluster. */
export class RejoinNeededError extends DwcpError {}

export function peerInEarlierClusterError(peer: string): DwcpError {
  const what = `cannot start a VM: "${peer}" is in an earlier cluster, from before these hosts were bootstrapped again, and the VM may still be running in that cluster`;
  return new DwcpError('ERR_DWCP_IDENTITY', what, {
    hint: `To abandon that cluster, shut down the VMs on "${peer}" and ${REJOIN_HINT}. See "A second bootstrap" in docs/how-to/recovery.md. ${KEEP_OLD_DATA_DIRECTORY_HINT}`,
  });
}

export function separatelyRecoveredError(host: string, peer: string): DwcpError {
  const what = `"${host}" and "${peer}" were recovered separately from one cluster, so either may run its VMs, and neither starts one`;
  return new DwcpError('ERR_DWCP_IDENTITY', what, {
    hint: 'Keep the side that ran the VMs last. On each host of the other side, run: dwcp host rejoin. If you power those off instead, restart the remaining agents.',
  });
}

export function outdatedDirectoryError(
  host: string,
  dataDir: string,
  startReport: PeerStartReport,
): DwcpError {
  const what = `the data directory ${dataDir} is a copy, or was emptied, so it is out of date: host "${startReport.peer}" saw the agent of "${host}" start (start number ${startReport.start.bootCount}), but this directory has no record of that start`;
  return new RejoinNeededError('ERR_DWCP_STORAGE', what, {
    hint: `Voting with it is unsafe: the host may have forgotten cluster changes that it confirmed. Use the data directory that ran last. If that is lost, as after a reinstallation, run on ${host}: dwcp host rejoin. Under PBFT, start it with an empty directory and run "dwcp group add ${host}". ${KEEP_OLD_DATA_DIRECTORY_HINT}`,
  });
}

export function stateDivergedError(host: string, { era, index }: EraAndIndex): DwcpError {
  const what = `"${host}" refuses VM operations: its copy of the cluster state differs from that of most voters (log entry ${index}, era ${era})`;
  return new DwcpError('ERR_DWCP_CORRUPT', what, {
    hint: 'Its unprotected VMs keep running. Restart its agent to reload the state. If the difference remains, see "A host whose state differs" in docs/how-to/recovery.md.',
  });
}
