/**
 * A joining host may contact any host, but only a voter can admit it. A non-voter therefore refers
 * it to a voter.
 */
import type { dwcp } from '#wire';
import { address as addressForm } from '../../util/input/address.ts';
import type { LinkNeedsParts } from './link-needs.ts';

/** The address of a reachable voter. Null unless `peer` is joining and this host is a non-voter. */
export function referralFor(
  peer: string,
  { self, log, peers, view }: LinkNeedsParts,
): dwcp.ILinkCall | null {
  const { hosts } = log.machine;
  if (hosts.get(self)?.seat !== 'none' || hosts.get(peer) !== null) return null;
  const voters = peers.list().filter(({ id }) => hosts.get(id)?.seat === 'voter');
  const voter =
    voters.find(({ id }) => view.links.has(id)) ??
    voters.find(({ id }) => (view.unhealthy.get(id) ?? 'alive') === 'alive');
  return voter === undefined ? null : { host: voter.host, port: voter.port };
}

/** Only a host that is not in a cluster yet follows a referral. */
export function followReferral(referral: dwcp.ILinkCall, { log, peers }: LinkNeedsParts): void {
  const address = addressForm.read(referral);
  if (address !== null && log.machine.hosts.list().length === 0) peers.call(address, () => {});
}
