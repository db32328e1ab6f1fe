/** The destination side of a domain's migration on the direct path, and gaining shared RAM. */

import type { GuestDescription, IncomingOptions } from '../../../ports/hypervisor.ts';
import { type DomainId, type LibvirtConnection, XML_FLAGS } from '../../../ports/libvirt/daemon.ts';
import type { LibvirtDriverHost } from '../../../ports/libvirt/host.ts';
import type { DomainLaunch } from '../../../ports/libvirt/launch-data.ts';
import type { DestinationRamOffer, DomainRam } from '../../../ports/libvirt/memory.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import type { MigrationWarnings } from '../../../ports/warnings.ts';
import {
  type ArrivalRamChoice,
  type ArrivalRamFacts,
  chooseArrivalRam,
  describeArrivalRam,
} from '../../../protocols/libvirt/direct/arrival-ram.ts';
import {
  memoryDeviceObstacle,
  totalMemoryBytes,
  usesBackingDirectory,
} from '../../../protocols/libvirt/direct/backing.ts';
import { parseXml } from '../../../protocols/libvirt/xml.ts';
import { attempt, call, type Steps } from '../../../util/steps.ts';
import { ArrivingMemory } from '../../vmm/direct/arriving.ts';

type Host = Pick<LibvirtDriverHost, 'findQemu'> & {
  readonly ram: Pick<DomainRam, 'find' | 'offer'>;
};
type AdmittedXml = Pick<ArrivalRamFacts, 'liveDomain' | 'definition'>;

export interface RamChoiceWithWarnings extends ArrivalRamChoice {
  readonly warnings: MigrationWarnings;
}

/** Chooses the RAM of a host's arriving domains, and never promises the same space twice. */
export class IncomingRamAllocator {
  readonly #host: Host;
  /** The domains whose QEMUs are starting. Afterwards their files claim the space. */
  readonly #startingDomains = new Set<{ readonly name: string; readonly sizeBytes: number }>();

  constructor(host: Host) {
    this.#host = host;
  }

  /** Throws if the domain needs RAM that this host lacks. */
  choose(
    admittedXml: AdmittedXml,
    { launch: source }: GuestDescription<DomainLaunch>,
  ): RamChoiceWithWarnings {
    const chosen = chooseArrivalRam({
      ...admittedXml,
      source,
      destination: this.#unreservedRamOffer(),
    });
    const note = describeArrivalRam(chosen, source);
    const fallsBackToStream = chosen.sharedRamChange === 'loses' && source.ramLayout !== null;
    const warnings = {
      warnings: [],
      notes: note === null ? [] : [note],
      ...(fallsBackToStream && { streamReason: 'its RAM is not shared at the destination' }),
    };
    return { ...chosen, warnings };
  }

  /** Chooses the RAM, and reserves its space while `start` starts the QEMU. */
  *withReservedRam<T>(
    admittedXml: AdmittedXml,
    description: GuestDescription<DomainLaunch>,
    start: (ram: RamChoiceWithWarnings) => Steps<T>,
  ): Steps<T> {
    const chosen = this.choose(admittedXml, description);
    const claim = { name: description.name, sizeBytes: totalMemoryBytes(chosen.liveDomain) };
    if (usesBackingDirectory(chosen.liveDomain)) this.#startingDomains.add(claim);
    try {
      return yield* start(chosen);
    } finally {
      this.#startingDomains.delete(claim);
    }
  }

  #unreservedRamOffer(): DestinationRamOffer {
    const host = this.#host;
    // In this order, a file that QEMU creates meanwhile counts twice rather than not at all.
    let reservedBytes = 0;
    for (const { name, sizeBytes } of this.#startingDomains) {
      const qemu = host.findQemu(name);
      const createdRam = qemu === null ? null : host.ram.find(qemu.pid);
      reservedBytes += Math.max(0, sizeBytes - (createdRam?.sizeBytes ?? 0));
    }
    const offer = host.ram.offer();
    const { path, freeBytes } = offer.directory;
    const minusReserved = (bytes: number): number => Math.max(0, bytes - reservedBytes);
    return {
      ...offer,
      freeMemoryBytes: minusReserved(offer.freeMemoryBytes),
      directory: { path, freeBytes: freeBytes === null ? null : minusReserved(freeBytes) },
    };
  }
}

/** A domain that is restored from saved memory has the shared RAM that it had gained, in new files. */
export function* restrictRestoredRamFileAccess(
  ram: DomainRam,
  libvirt: LibvirtConnection,
  { id, pid, live }: { readonly id: DomainId; readonly pid: number; readonly live: XmlElement },
): Steps<void> {
  if (!usesBackingDirectory(live)) return;
  const definition = yield* call<string>((done) => libvirt.xml(id, XML_FLAGS.inactive, done));
  // The domain already runs, and must be managed even if this fails.
  if (!usesBackingDirectory(parseXml(definition))) attempt(() => ram.restrictRamFiles(pid));
}

/**
 * Starts to receive pages into the RAM of the destination QEMU `pid`. Null if they must come in
 * QEMU's stream.
 */
export function tryReceiveRamDirectly(
  ram: DomainRam,
  pid: number,
  domain: XmlElement,
  options: IncomingOptions<DomainLaunch>,
): ArrivingMemory | null {
  const { launch, memoryBytes } = options.description;
  const { ramLayout } = launch;
  if (ramLayout === null || memoryDeviceObstacle(domain) !== null) return null;
  const shared = ram.find(pid);
  if (shared?.layout !== ramLayout || shared.sizeBytes !== memoryBytes) return null;
  return new ArrivingMemory(ram.map(pid), options);
}
