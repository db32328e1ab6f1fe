/**
 * An adopted QEMU stays in the service or login session that started it, which systemd would end
 * as soon as the host begins to shut down.
 */
import type { Logger } from 'pino';
import type { DwcpNode } from '../api/node.ts';
import type { GuestStatus } from '../api.ts';
import { cgroupPathOf, isInGuestScope } from '../hypervisors/process/control-group.ts';
import { orderUnitToStopAfterVms } from '../hypervisors/process/systemd-scope.ts';

/** Has the unit of each adopted QEMU wait for its guest, if this agent is the host's service. */
export function delayAdoptedUnitStops(node: DwcpNode, logger: Pick<Logger, 'warn'>): void {
  if (systemdUnitOf('self') !== 'dwcp.service' || process.getuid?.() !== 0) return;
  const pidsByVm = new Map<string, number>();
  const delayUnitStop = ({ name, pid, isDomain }: GuestStatus): void => {
    if (isDomain || pidsByVm.get(name) === pid) return;
    pidsByVm.set(name, pid);
    const unit = systemdUnitOf(pid);
    if (unit === null || unit === 'init.scope' || isInGuestScope(pid)) return;
    orderUnitToStopAfterVms(unit, (refusal) => {
      if (refusal === null) return;
      logger.warn({ vm: name }, `a host shutdown may kill "${name}" with ${unit}: ${refusal}`);
    });
  };
  node.guests().forEach(delayUnitStop);
  node.events$.subscribe((event) => {
    if (event.type !== 'guest') return;
    if (event.status === null) pidsByVm.delete(event.guest);
    else delayUnitStop(event.status);
  });
}

function systemdUnitOf(pid: number | 'self'): string | null {
  return (
    cgroupPathOf(pid)
      ?.split('/')
      .find((name) => /\.(?:service|scope)$/.test(name)) ?? null
  );
}
