/**
 * The rule that decides whether a domain arrives with shared RAM. Only the running domain gains it:
 * its definition stays as it is, and says what to go back to.
 */
import type { RamOffer } from '../../../ports/libvirt/memory.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import { formatBytes } from '../../../util/units.ts';
import { attributeAt } from '../xml.ts';
import {
  checkFreeSpace,
  externalDevice,
  hasExplicitMemoryBacking,
  obstacleToAddingSharedRam,
  totalMemoryBytes,
  usesBackingDirectory,
  withDefinedRam,
  withSharedRam,
} from './backing.ts';
import type { RamParameters } from './parameters.ts';

const DOCTOR_HINT = 'run "dwcp doctor --libvirt" there';

export interface ArrivalFacts {
  readonly live: XmlElement;
  readonly definition: XmlElement;
  readonly source: RamParameters;
  readonly destination: RamOffer;
}

export interface ArrivalRam {
  /** The XML from which libvirt builds the destination QEMU. */
  readonly live: XmlElement;
  /** What becomes of the shared RAM that dwcp gives. `own` is file-backed RAM that dwcp leaves alone. */
  readonly change: 'gains' | 'keeps' | 'loses' | 'none' | 'own';
  /** Why the domain loses shared RAM, or gets none. */
  readonly reason: string | null;
}

/**
 * Throws only if the operator or the XML demands RAM that the destination lacks. The default never
 * fails a migration.
 */
export function chooseArrivalRam(facts: ArrivalFacts): ArrivalRam {
  const chosen = choose(facts);
  if (usesBackingDirectory(chosen.live))
    checkFreeSpace(facts.destination.directory, totalMemoryBytes(chosen.live));
  return chosen;
}

function choose(facts: ArrivalFacts): ArrivalRam {
  const { live, definition, source, destination } = facts;
  if (source.gainsSharedRam) {
    const change = source.ramLayout === null ? 'gains' : 'keeps';
    return { live: withSharedRam(live, destination.directory), change, reason: null };
  }
  if (!usesBackingDirectory(live)) {
    const reason = reasonNotToAddSharedRam(facts);
    if (reason !== null) return { live, change: 'none', reason };
    return { live: withSharedRam(live, destination.directory), change: 'gains', reason };
  }
  if (usesBackingDirectory(definition)) return { live, change: 'own', reason: null };
  // A device that was plugged in since may depend on shared RAM.
  const mayLose = (externalDevice(live) ?? obstacleToAddingSharedRam(live)) === null;
  const reason = mayLose ? reasonNotToUseSharedRam(facts) : null;
  if (reason === null) return { live, change: 'keeps', reason };
  return { live: withDefinedRam(live, definition), change: 'loses', reason };
}

function reasonNotToAddSharedRam(facts: ArrivalFacts): string | null {
  const { live, definition, source, destination } = facts;
  if (hasExplicitMemoryBacking(live) || hasExplicitMemoryBacking(definition))
    return 'its XML chooses a memory backing, which only --shared-ram overrides';
  const reason =
    reasonNotToUseSharedRam(facts) ?? obstacleToAddingSharedRam(live) ?? externalDevice(live);
  if (reason !== null) return reason;
  if (source.isMerged === null) return 'the source runs an older release of dwcp';
  if (source.isMerged) return 'KSM is merging its pages, which it cannot do in shared RAM';
  // Loading QEMU's stream allocates every page of shared RAM, even those that are zero.
  return describeSpaceShortage(live, destination.freeMemoryBytes, "the destination's memory");
}

function reasonNotToUseSharedRam({ live, source, destination }: ArrivalFacts): string | null {
  const { path, freeBytes } = destination.directory;
  if (source.declinesSharedRam) return 'the migration was started with --no-shared-ram';
  if (!destination.isEnabled) return 'libvirt.sharedRam is false at the destination';
  if (live.attributes['type'] === 'kvm' && !destination.directUnderKvm)
    return 'migrations.directUnderKvm is false at the destination';
  if (source.isNesting) return 'nested guests rule the direct path out';
  // A host that cannot track writes can still receive this migration directly.
  if (!destination.canTrack && source.ramLayout === null)
    return `the destination cannot track writes, which needs Linux 6.7; ${DOCTOR_HINT}`;
  if (freeBytes === null) return `the destination has no tmpfs at ${path}; ${DOCTOR_HINT}`;
  return describeSpaceShortage(live, freeBytes, "the destination's tmpfs");
}

function describeSpaceShortage(
  domain: XmlElement,
  freeBytes: number,
  place: string,
): string | null {
  const neededBytes = totalMemoryBytes(domain);
  if (neededBytes <= freeBytes) return null;
  return `it needs ${formatBytes(neededBytes)}, and ${place} has ${formatBytes(freeBytes)} unclaimed`;
}

/** The line for the result and for a dry run. Null if there is nothing new to say. */
export function describeArrivalRam(
  { live, change, reason }: ArrivalRam,
  source: RamParameters,
): string | null {
  if (change === 'gains') return 'the VM gets shared RAM at the destination, for the direct path';
  // A domain on shared huge pages has no use for dwcp's shared RAM.
  if (reason === null || (change === 'none' && source.ramLayout !== null)) return null;
  const isShared = attributeAt(live, 'memoryBacking/access', 'mode') === 'shared';
  return `the VM ${isShared ? 'has its own kind of' : 'gets no'} shared RAM at the destination: ${reason}`;
}
