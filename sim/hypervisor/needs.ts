/** A simulated host's answer to the admission check. The one thing that it can lack is its bridge. */
import type { InterfaceNeed, Need, UnmetNeed } from '../../src/ports/vmm/needs.ts';
import type { HostGuests } from './host-guests.ts';

export const BRIDGE: InterfaceNeed = { kind: 'bridge', name: 'br0' };

export function findUnmetNeeds(
  { hasBridge }: HostGuests,
  needs: readonly Need[],
): readonly UnmetNeed[] {
  const unmet = needs.filter(({ kind }) => kind === 'bridge' && !hasBridge);
  return unmet.map((need) => ({ need, problem: 'the bridge is missing', hint: 'Create it.' }));
}
