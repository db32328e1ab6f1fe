/** Describes a fault of the plan by the names of its hosts. */
import type { Fault } from '../world/fault-plan.ts';
import type { World } from '../world/world.ts';
import { formatPreview } from './preview.ts';

/** `atUs` is left out: it counts from the start of the chaos, and the row has the run's time. */
export function describeFault(
  fault: Fault,
  world: World,
): { readonly text: string; readonly targets: readonly number[] } {
  const { kind: _, atUs: __, forUs, ...fields } = fault;
  const host = 'host' in fault ? world.hostAt(fault.host) : undefined;
  // Only hosts have connections to reset, while the other faults of a link also hit clients.
  const endAt = (end: number) => (fault.kind === 'reset' ? world.hostAt(end) : world.nodeAt(end));
  const [from, to] = 'from' in fault ? [endAt(fault.from), endAt(fault.to)] : [];
  const side = 'side' in fault ? fault.side.map((node) => world.nodeAt(node)) : undefined;
  const names = {
    host: host?.name,
    from: from?.name,
    to: to?.name,
    side: side?.map(({ name }) => name),
  };
  return {
    text: formatPreview({ ...fields, ...names, for: `${forUs / 1e6} s` }),
    targets: [host, from, to, ...(side ?? [])].flatMap((node) => node?.index ?? []),
  };
}
