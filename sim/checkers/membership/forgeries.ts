/** No host believes an incarnation or a record that its subject has not signed. */
import type { Fleet } from '../../fleet/fleet.ts';
import { FORGED } from '../../fleet/forger.ts';
import type { Finding } from '../../world/violation.ts';

export function believedForgery({ watch, records, members }: Fleet): Finding | null {
  if (watch.incarnationMax >= FORGED) return { message: 'a forged incarnation was believed' };
  for (const [reader, core] of records.cores) {
    for (const host of members) {
      const version = core.get(host)?.version ?? 0;
      if (version <= (records.written.get(host) ?? 0)) continue;
      return { message: `${reader} holds a record that ${host} never wrote`, details: { version } };
    }
  }
  return null;
}
