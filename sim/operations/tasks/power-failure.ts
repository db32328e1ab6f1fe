/** All hosts but one lose their power without notice, and a UPS then shuts that one down. */
import type { SimHost } from '../../world/world.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import type { CatalogVm } from '../site/catalog.ts';
import { SECOND_US } from '../site/site.ts';
import { protectionOf } from './leases.ts';
import { isWhole } from './outages.ts';
import { shutDownHost } from './reboots.ts';

const OFF_US = 300 * SECOND_US;

/** The others may return at any moment, also during the save. */
export function* powerFailure(op: Operator, { name: vm }: CatalogVm): Script {
  const host = op.hostOf(vm);
  if (host === undefined || !isWhole(op) || op.site.libvirt === null) return;
  const { leaseMs, expirySeconds } = protectionOf(op);
  cutPowerOfOthers(op, host, op.drawUs(leaseMs / 1000, leaseMs / 1000 + 12));
  yield* op.sleep(0, leaseMs / 1000);
  yield* shutDownHost(op, host, true, op.drawUs(0, 1.5 * expirySeconds));
}

/** Every host stays off until its outage is ended. */
export function* shutDownWithoutQuorum(op: Operator, host: SimHost): Script {
  // An operator may have changed the length of the lease.
  const lease = op.site.agents.node(host)?.log.machine.hostLeases.byHost.get(host.name);
  const { leaseMs, graceMs } = protectionOf(op);
  cutPowerOfOthers(op, host, OFF_US);
  yield* op.sleep((1.1 * (lease ? lease.expiryMs - graceMs : leaseMs)) / 1000);
  yield* shutDownHost(op, host, true, OFF_US);
}

function cutPowerOfOthers(op: Operator, host: SimHost, offUs: number): void {
  for (const machine of op.site.machines) if (machine.host !== host) machine.powerOff(offUs, true);
}
