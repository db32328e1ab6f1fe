/** What the source tells the destination about a domain's RAM, in `GuestDescription.launch`. */
import type { GuestDescription, IncomingEndpoint } from '../../../ports/hypervisor.ts';
import { decodeQemuEndpoint } from '../../vmm/endpoint.ts';

export interface RamParameters {
  /** The layout of the shared RAM that the source offers to copy directly. Null for QEMU's stream. */
  readonly ramLayout: string | null;
  /** The operator demands that the domain arrives with shared RAM. */
  readonly gainsSharedRam: boolean;
  /** The operator forbids that. */
  readonly declinesSharedRam: boolean;
  /** KSM has merged pages of the domain. Null from an older release, which does not look. */
  readonly isMerged: boolean | null;
  /** The guest has run nested guests, or the source cannot rule that out. */
  readonly isNesting: boolean;
}

export function readRamParameters(launch: GuestDescription['launch']): RamParameters {
  const { ramLayout, gainsSharedRam, declinesSharedRam, isMerged, isNesting } = launch;
  return {
    ramLayout: typeof ramLayout === 'string' ? ramLayout : null,
    gainsSharedRam: gainsSharedRam === true,
    declinesSharedRam: declinesSharedRam === true,
    isMerged: typeof isMerged === 'boolean' ? isMerged : null,
    isNesting: isNesting === true,
  };
}

/** Whether the destination has accepted the direct path. */
export function acceptsDirectPath(endpoint: IncomingEndpoint): boolean {
  return decodeQemuEndpoint(endpoint).memory.path === 'direct';
}
