/**
 * Checks that a host is declared dead only after it was unreachable for the whole suspicion
 * timeout.
 */
import { PROBE_INTERVAL_US } from '../../../src/protocols/membership/membership.ts';
import {
  SUSPICION_CONFIRMATIONS,
  suspicionTimeoutUs,
} from '../../../src/protocols/membership/suspicion.ts';
import type { Fleet } from '../../fleet/fleet.ts';
import type { Finding } from '../../world/violation.ts';

/** Three probe intervals at the largest local-health multiplier, plus a second for clock error. */
const ALONE_MAX_US = 25 * PROBE_INTERVAL_US;

export function falseDeath({ members, watch }: Fleet): Finding | null {
  const leastUs = suspicionTimeoutUs(members.size, 1 + SUSPICION_CONFIRMATIONS, PROBE_INTERVAL_US);
  for (const death of watch.deaths.splice(0)) {
    const { member, by, absentUs, wasCut, aloneUs } = death;
    if (aloneUs > ALONE_MAX_US)
      return { message: `${by} hears nobody, and says that ${member} is dead`, details: death };
    if (wasCut || absentUs >= leastUs || !members.has(member)) continue;
    const away = absentUs === 0 ? 'was there' : `was away for ${absentUs / 1e6} s`;
    return { message: `${by} says that ${member} is dead, which ${away}`, details: death };
  }
  return null;
}
