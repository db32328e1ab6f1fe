/** Domains of this host's libvirt, as VMs of the cluster. */
import type { DomainHandle, DomainOptions } from '../../ports/domains.ts';

/** The options of {@link libvirtGuest}. */
export type LibvirtGuestOptions = DomainOptions;

/** Describes a domain for `node.adopt`. A domain that is shut off is adopted too, and stays off. */
export function libvirtGuest(options: LibvirtGuestOptions): DomainHandle {
  return { name: options.name, domain: options };
}
