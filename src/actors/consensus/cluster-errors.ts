/** Errors for hosts that disagree on their cluster or its state. Each includes its remedy. */
import type { LogPoint } from '../../protocols/consensus/digests.ts';
import type { IntroducedHost } from '../../protocols/consensus/introduction.ts';
import type { Witness } from '../../protocols/consensus/start-verdict.ts';
import { DwcpError } from '../../util/errors.ts';

const JOIN_AGAIN = 'start its agent with an empty data directory and "group: { join: true }"';

/** The peer receives the message but not the hint, so the message includes the remedy. */
export function olderRelease(peer: string, identity: string): DwcpError {
  const what = `"${peer}" runs an older release of dwcp, and cluster ${identity} uses data format 3: upgrade dwcp on "${peer}"`;
  return new DwcpError('ERR_DWCP_VERSION', what, {
    hint: 'A cluster cannot go back once all its hosts were upgraded.',
  });
}

export function twoClusters(own: IntroducedHost, peer: IntroducedHost): DwcpError {
  const [ours, theirs] = [own, peer].map(({ identity }) => identity ?? 'no identity yet');
  const what = `"${own.host}" (${ours}) and "${peer.host}" (${theirs}) are in two different clusters, as after a second bootstrap on emptied data directories`;
  return new DwcpError('ERR_DWCP_IDENTITY', what, {
    hint: `Keep one cluster. For each host of the other: shut its VMs down, remove it from the cluster that stays, and ${JOIN_AGAIN}. See "A second bootstrap" in docs/operating.md.`,
  });
}

export function earlierCluster(peer: string): DwcpError {
  const what = `no VM is started: "${peer}" is in an earlier cluster of these hosts, which may still run it`;
  return new DwcpError('ERR_DWCP_IDENTITY', what, {
    hint: `To give that cluster up, shut down the VMs on "${peer}" and ${JOIN_AGAIN}. See "A second bootstrap" in docs/operating.md.`,
  });
}

export function outdatedDirectory(host: string, dataDir: string, witness: Witness): DwcpError {
  const what = `the data directory ${dataDir} is a copy, or was emptied: "${witness.peer}" knows of start ${witness.start.life} of "${host}", which did not take place on it`;
  return new DwcpError('ERR_DWCP_STORAGE', what, {
    hint: `It has forgotten what it voted for. Use the directory that ran last. If that is lost, run "dwcp group remove ${host}" on another host, and here ${JOIN_AGAIN}. Under PBFT, start it empty and run "dwcp group add ${host}".`,
  });
}

export function outvoted(host: string, { era, index }: LogPoint): DwcpError {
  const what = `the state of "${host}" differs from that of most voters at entry ${index} of era ${era}, so it decides nothing about VMs`;
  return new DwcpError('ERR_DWCP_CORRUPT', what, {
    hint: `Its VMs keep running. Restart its agent, which reads the state again. If the difference stays, see "A host whose state differs" in docs/operating.md.`,
  });
}
