/** What the source tells the destination about a domain's RAM, in `GuestDescription.launch`. */
import type { GuestDescription, IncomingEndpoint } from '../../../ports/hypervisor.ts';
import { protocolViolation } from '../../migration/errors.ts';
import { decodeQemuEndpoint } from '../../vmm/endpoint.ts';

export interface RamParameters {
  /** The layout of the shared RAM that the source offers to copy directly. Null for QEMU's stream. */
  readonly ramLayout: string | null;
  /** The operator demands that the domain arrives with shared RAM. */
  readonly gainsSharedRam: boolean;
  /** The operator forbids that. */
  readonly declinesSharedRam: boolean;
  /** KSM has merged pages of the domain. */
  readonly isMerged: boolean;
  /** The guest has run nested guests, or the source cannot rule that out. */
  readonly isNesting: boolean;
}

export function readRamParameters(launch: GuestDescription['launch']): RamParameters {
  const { ramLayout, gainsSharedRam, declinesSharedRam, isMerged, isNesting } = launch;
  const isValid =
    (ramLayout === null || typeof ramLayout === 'string') &&
    typeof gainsSharedRam === 'boolean' &&
    typeof declinesSharedRam === 'boolean' &&
    typeof isMerged === 'boolean' &&
    typeof isNesting === 'boolean';
  if (isValid) return { ramLayout, gainsSharedRam, declinesSharedRam, isMerged, isNesting };
  throw protocolViolation("the source sent an invalid description of the domain's RAM");
}

/** Whether the destination has accepted the direct path. */
export function acceptsDirectPath(endpoint: IncomingEndpoint): boolean {
  return decodeQemuEndpoint(endpoint).memory.path === 'direct';
}
