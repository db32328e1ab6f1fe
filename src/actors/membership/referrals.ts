/** Tells a peer the address of a third host, which it could not find by itself. */
import type { dwcp } from '#wire';
import { isDiallable } from '../../util/input/address.ts';
import type { LinkNeedsDependencies } from './link-needs.ts';

/** What to send to whom, now that the link to `peer` is up. */
export function referralsAfterLinkUp(
  peer: string,
  dependencies: LinkNeedsDependencies,
): readonly (readonly [to: string, referral: dwcp.ILinkCall])[] {
  const voter = voterReferralFor(peer, dependencies);
  if (voter !== null) return [[peer, voter]];
  // Two hosts that have both moved cannot find each other, and the log may reach only one of them.
  const moved = dependencies.peers.newAddressOf(peer);
  if (moved === null) return [];
  const others = [...dependencies.view.links.keys()].filter((other) => other !== peer);
  return others.map((other) => [other, { ...moved, movedPeer: peer }]);
}

/**
 * Only a voter can admit a joining `peer`, so a non-voter refers it to one that is reachable. Returns
 * null if `peer` is already a member, or if this host is a voter itself.
 */
function voterReferralFor(
  peer: string,
  { self, log, peers, view }: LinkNeedsDependencies,
): dwcp.ILinkCall | null {
  const { hosts } = log.machine;
  if (hosts.get(self)?.role !== 'none' || hosts.get(peer) !== null) return null;
  const voters = peers.list().filter(({ id }) => hosts.get(id)?.role === 'voter');
  const voter =
    voters.find(({ id }) => view.links.has(id)) ??
    voters.find(({ id }) => (view.unhealthyHosts.get(id) ?? 'alive') === 'alive');
  return voter === undefined ? null : { host: voter.host, port: voter.port };
}

export function followReferral(
  { host, port, movedPeer }: dwcp.LinkCall,
  { log, peers, view }: LinkNeedsDependencies,
): void {
  const address = { host, port };
  if (!isDiallable(address)) return;
  const { hosts, eraVoting } = log.machine;
  if (movedPeer === '') {
    if (hosts.list().length === 0) peers.call(address, () => {});
  } else if (eraVoting.era.engine === 'raft' && !view.links.has(movedPeer)) {
    // Under PBFT, one faulty host could keep two others apart in this way.
    peers.followPeer(movedPeer, address);
  }
}
