/** The defaults of a tap's attachment, and the names that dwcp gives to interfaces. */

import type { BridgePort, TapAttachment, UnsupportedTapState } from '../../../ports/qemu/taps.ts';

/** An interface whose alias begins with this needs the hook, which is told the rest. */
export const HOOK_ALIAS_PREFIX = 'dwcp-hook:';

/** The names of the macvtaps that dwcp creates. */
export const DWCP_MACVTAP_NAME_PATTERN: RegExp = /^dwcp[0-9a-f]{8}$/;

/** A tap that is down and connected to nothing. */
export function unconnectedAttachment(id: string): TapAttachment {
  const nullFields = { name: null, queues: null, mtu: null, address: null, txQueueLength: null };
  const unconnectedFields = { isPersistent: false, isUp: false, bridge: null, macvtap: null };
  return { id, ...nullFields, ...unconnectedFields, flags: [], alias: null, extras: [] };
}

/** A port with the defaults of the bridge that it joins. */
export function defaultBridgePort(name: string): BridgePort {
  const nullFields = { mtu: null, filtering: null, vlans: null };
  return { name, isUp: false, ...nullFields, settings: {}, staticEntries: [] };
}

export function formatUnsupportedTapState({ kind, value }: UnsupportedTapState): string {
  return `${kind} ${value}`;
}
