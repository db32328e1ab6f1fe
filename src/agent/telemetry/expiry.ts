/** The metric by which monitoring sees an expiry coming. */
import type { Registry } from 'prom-client';
import type { DwcpNode } from '../../api/node.ts';
import { gauge } from './scraped.ts';

export function addExpirySeries(registry: Registry, node: Pick<DwcpNode, 'expiries'>): void {
  gauge(
    registry,
    'dwcp_identity_expiry_timestamp_seconds',
    "When this host's certificate, the CA's certificate (ca) or the CRL expires, in Unix time.",
    ['credential'],
    (series) => {
      for (const { credential, untilMs } of node.expiries())
        series.set({ credential }, untilMs / 1000);
    },
  );
}
