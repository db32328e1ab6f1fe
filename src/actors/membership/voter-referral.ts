/**
 * A joining host may contact any host, but only a voter can admit it. A non-voter therefore refers
 * it to a voter.
 */
import type { dwcp } from '#wire';
import { address as addressForm } from '../../util/input/schemas.ts';
import type { LinkNeedsDependencies } from './link-needs.ts';

/**
 * Returns the address of a reachable voter for a joining `peer` to contact. Returns null if `peer`
 * is already a member, or if this host is a voter itself.
 */
export function voterReferralFor(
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

/** Contacts the voter that a peer referred us to, unless this host is already in a cluster. */
export function contactReferredVoter(
  referral: dwcp.LinkCall,
  { log, peers }: LinkNeedsDependencies,
): void {
  const address = addressForm.safeParse(referral).data ?? null;
  if (address !== null && log.machine.hosts.list().length === 0) peers.call(address, () => {});
}
