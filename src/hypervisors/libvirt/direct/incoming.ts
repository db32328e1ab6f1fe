/** The destination side of a domain's migration on the direct path, and gaining shared RAM. */
import type { GuestDescription, IncomingOptions } from '../../../ports/hypervisor.ts';
import type { DomainRam } from '../../../ports/libvirt/memory.ts';
import {
  checkRoom,
  deviceObstacle,
  usesBackingDirectory,
  withDefinedRam,
  withSharedRam,
} from '../../../protocols/libvirt/direct/backing.ts';
import { readRamTerms } from '../../../protocols/libvirt/direct/terms.ts';
import type { XmlElement } from '../../../protocols/libvirt/xml.ts';
import { ArrivingMemory } from '../../qemu/direct/arriving.ts';

/** Returns the XML from which libvirt builds the destination QEMU. Throws if its RAM has no room. */
export function withRequestedRam(
  { live: domain, definition }: Readonly<Record<'live' | 'definition', XmlElement>>,
  { launch, memoryBytes }: GuestDescription,
  ram: DomainRam,
): XmlElement {
  const { gainsSharedRam, ramLayout } = readRamTerms(launch);
  if (!gainsSharedRam && !usesBackingDirectory(domain)) return domain;
  const directory = ram.backingDirectory();
  // RAM that was gained on a tmpfs must not end up on a disk. With a direct offer, no device needs it shared.
  if (!gainsSharedRam && directory.freeBytes === null && ramLayout !== null) {
    return withDefinedRam(domain, definition);
  }
  const arriving = gainsSharedRam ? withSharedRam(domain, directory) : domain;
  if (usesBackingDirectory(arriving)) checkRoom(directory, memoryBytes);
  return arriving;
}

/**
 * Starts to receive pages into the RAM of the destination QEMU `pid`. Null if they must come in
 * QEMU's stream.
 */
export function receiveDirectly(
  ram: DomainRam,
  pid: number,
  domain: XmlElement,
  options: IncomingOptions,
): ArrivingMemory | null {
  const { launch, memoryBytes } = options.description;
  const { ramLayout } = readRamTerms(launch);
  if (ramLayout === null || deviceObstacle(domain) !== null) return null;
  const shared = ram.find(pid);
  if (shared?.layout !== ramLayout || shared.sizeBytes !== memoryBytes) return null;
  return new ArrivingMemory(ram.map(pid), options);
}
