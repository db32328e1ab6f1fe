/**
 * An adopted QEMU stays in the service or login session that started it, which systemd would end
 * as soon as the host begins to shut down.
 */
import type { Logger } from 'pino';
import type { DwcpNode, GuestStatus } from '../api.ts';
import { groupOf, isInGuestScope } from '../hypervisors/control-group.ts';
import { orderUnitToStopAfterVms } from '../hypervisors/systemd-scope.ts';

/** Has the unit of each adopted QEMU wait for its guest, if this agent is the host's service. */
export function orderAdoptedUnits(node: DwcpNode, logger: Pick<Logger, 'warn'>): void {
  if (unitOf('self') !== 'dwcp.service' || process.getuid?.() !== 0) return;
  const pids = new Map<string, number>();
  const order = ({ name, pid, isDomain }: GuestStatus): void => {
    if (isDomain || pids.get(name) === pid) return;
    pids.set(name, pid);
    const unit = unitOf(pid);
    if (unit === null || unit === 'init.scope' || isInGuestScope(pid)) return;
    orderUnitToStopAfterVms(unit, (refusal) => {
      if (refusal === null) return;
      logger.warn({ vm: name }, `a host shutdown may kill "${name}" with ${unit}: ${refusal}`);
    });
  };
  node.guests().forEach(order);
  node.events$.subscribe((event) => {
    if (event.type !== 'guest') return;
    if (event.status === null) pids.delete(event.guest);
    else order(event.status);
  });
}

function unitOf(pid: number | 'self'): string | null {
  return (
    groupOf(pid)
      ?.split('/')
      .find((name) => /\.(?:service|scope)$/.test(name)) ?? null
  );
}
