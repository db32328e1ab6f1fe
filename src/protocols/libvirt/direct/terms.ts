/** What the source tells the destination about a domain's RAM, in `GuestDescription.launch`. */
import type { GuestDescription, IncomingEndpoint } from '../../../ports/hypervisor.ts';
import { readEndpoint } from '../../qemu/endpoint.ts';

export interface RamTerms {
  /** The layout of the shared RAM that the source offers to copy directly. Null for QEMU's stream. */
  readonly ramLayout: string | null;
  /** The domain is to arrive with shared RAM. */
  readonly gainsSharedRam: boolean;
}

export function readRamTerms({ ramLayout, gainsSharedRam }: GuestDescription['launch']): RamTerms {
  return {
    ramLayout: typeof ramLayout === 'string' ? ramLayout : null,
    gainsSharedRam: gainsSharedRam === true,
  };
}

/** Whether the destination has accepted the direct path. */
export function isDirect(endpoint: IncomingEndpoint): boolean {
  return readEndpoint(endpoint).memory.path === 'direct';
}
