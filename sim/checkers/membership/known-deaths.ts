/**
 * Checks that all hosts declare a crashed host dead within the longest suspicion timeout plus 10 s.
 */
import { PROBE_INTERVAL_US } from '../../../src/protocols/membership/membership.ts';
import { suspicionTimeoutUs } from '../../../src/protocols/membership/suspicion.ts';
import type { Fleet } from '../../fleet/fleet.ts';
import type { Finding } from '../../world/violation.ts';

const NOTICED_WITHIN_US = 10_000_000;

function knownWithinUs(hosts: number): number {
  return suspicionTimeoutUs(hosts, 1, PROBE_INTERVAL_US) + NOTICED_WITHIN_US;
}

export function unknownDeath(fleet: Fleet): Finding | null {
  const { members, watch } = fleet;
  const withinUs = knownWithinUs(members.size);
  const away = watch.membersAbsentFor(withinUs);
  if (away.length === 0) return null;
  const reachableMembers = watch.membersReachableFor(withinUs);
  // A lone host cannot tell who died.
  if (reachableMembers.length < 2) return null;
  for (const member of away) {
    for (const host of reachableMembers) {
      const health = fleet.core(host)?.healthOf(member);
      if (health === undefined || health === 'dead') continue;
      const message = `${member} is gone for ${withinUs / 1e6} s, and ${health} to ${host}`;
      return { message, details: { member, host, health } };
    }
  }
  return null;
}
