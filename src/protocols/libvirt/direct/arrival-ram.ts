/**
 * The rule that decides whether a domain arrives with shared RAM. Only the running domain gains it:
 * its definition stays as it is, and says what to go back to.
 */
import type { RamParameters } from '../../../ports/libvirt/launch-data.ts';
import type { DestinationRamOffer } from '../../../ports/libvirt/memory.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import { formatBytes } from '../../../util/units.ts';
import { attributeAt } from '../xml.ts';
import {
  checkTmpfsSpace,
  externalWriterObstacle,
  hasExplicitMemoryBacking,
  obstacleToAddingSharedRam,
  totalMemoryBytes,
  usesBackingDirectory,
  withBackingFromDefinition,
  withSharedRam,
} from './backing.ts';

const DOCTOR_HINT = 'run "dwcp doctor --libvirt" there';

export interface ArrivalRamFacts {
  readonly liveDomain: XmlElement;
  readonly definition: XmlElement;
  readonly source: RamParameters;
  readonly destination: DestinationRamOffer;
}

export interface ArrivalRamChoice {
  /** The XML from which libvirt builds the destination QEMU. */
  readonly liveDomain: XmlElement;
  /** What becomes of the shared RAM that dwcp gives. `own` is file-backed RAM that dwcp leaves alone. */
  readonly sharedRamChange: 'gains' | 'keeps' | 'loses' | 'none' | 'own';
  /** Why the domain loses shared RAM, or gets none. */
  readonly reason: string | null;
}

/**
 * Throws only if the operator or the XML demands RAM that the destination lacks. The default never
 * fails a migration.
 */
export function chooseArrivalRam(facts: ArrivalRamFacts): ArrivalRamChoice {
  const chosen = chooseRamBacking(facts);
  if (usesBackingDirectory(chosen.liveDomain))
    checkTmpfsSpace(facts.destination.directory, totalMemoryBytes(chosen.liveDomain));
  return chosen;
}

function chooseRamBacking(facts: ArrivalRamFacts): ArrivalRamChoice {
  const { liveDomain, definition, source, destination } = facts;
  if (source.gainsSharedRam) {
    const change = source.ramLayout === null ? 'gains' : 'keeps';
    return {
      liveDomain: withSharedRam(liveDomain, destination.directory),
      sharedRamChange: change,
      reason: null,
    };
  }
  if (!usesBackingDirectory(liveDomain)) {
    const reason = reasonNotToAddSharedRam(facts);
    if (reason !== null) return { liveDomain, sharedRamChange: 'none', reason };
    return {
      liveDomain: withSharedRam(liveDomain, destination.directory),
      sharedRamChange: 'gains',
      reason,
    };
  }
  if (usesBackingDirectory(definition)) return { liveDomain, sharedRamChange: 'own', reason: null };
  // A device that was plugged in since may depend on shared RAM.
  const mayDropSharedRam =
    (externalWriterObstacle(liveDomain) ?? obstacleToAddingSharedRam(liveDomain)) === null;
  const reason = mayDropSharedRam ? reasonNotToUseSharedRam(facts) : null;
  if (reason === null) return { liveDomain, sharedRamChange: 'keeps', reason };
  return {
    liveDomain: withBackingFromDefinition(liveDomain, definition),
    sharedRamChange: 'loses',
    reason,
  };
}

function reasonNotToAddSharedRam(facts: ArrivalRamFacts): string | null {
  const { liveDomain, definition, source, destination } = facts;
  if (hasExplicitMemoryBacking(liveDomain) || hasExplicitMemoryBacking(definition))
    return 'its XML chooses a memory backing, which only --shared-ram overrides';
  const reason =
    reasonNotToUseSharedRam(facts) ??
    obstacleToAddingSharedRam(liveDomain) ??
    externalWriterObstacle(liveDomain);
  if (reason !== null) return reason;
  // libvirt does not have QEMU align a RAM file, so the kernel cannot map it with huge pages,
  // whatever the tmpfs allocates.
  if (destination.hasTransparentHugePages && destination.sharedRamSetting !== true)
    return 'by default it keeps its huge pages; --shared-ram trades them for faster migrations';
  if (source.isMerged) return 'KSM is merging its pages, which it cannot do in shared RAM';
  // If dwcp cannot parse the stream, QEMU loads it, and allocates even the pages that are zero.
  return describeSpaceShortage(liveDomain, destination.freeMemoryBytes, "the destination's memory");
}

function reasonNotToUseSharedRam({
  liveDomain,
  source,
  destination,
}: ArrivalRamFacts): string | null {
  const { path, freeBytes } = destination.directory;
  if (source.declinesSharedRam) return 'the migration was started with --no-shared-ram';
  if (destination.sharedRamSetting === false)
    return 'libvirt.sharedRam is false at the destination';
  if (liveDomain.attributes['type'] === 'kvm' && !destination.directUnderKvm)
    return 'migrations.directUnderKvm is false at the destination';
  if (source.isNesting) return 'nested guests rule the direct path out';
  // A host that cannot track writes can still receive this migration directly.
  if (!destination.canTrackWrites && source.ramLayout === null)
    return `the destination cannot track writes, which needs Linux 6.7; ${DOCTOR_HINT}`;
  if (freeBytes === null) return `the destination has no tmpfs at ${path}; ${DOCTOR_HINT}`;
  return describeSpaceShortage(liveDomain, freeBytes, "the destination's tmpfs");
}

function describeSpaceShortage(
  domain: XmlElement,
  freeBytes: number,
  ramLocationName: string,
): string | null {
  const neededBytes = totalMemoryBytes(domain);
  if (neededBytes <= freeBytes) return null;
  return `it needs ${formatBytes(neededBytes)}, and ${ramLocationName} has ${formatBytes(freeBytes)} unclaimed`;
}

/** The line for the result and for a dry run. Null if there is nothing new to say. */
export function describeArrivalRam(
  { liveDomain, sharedRamChange, reason }: ArrivalRamChoice,
  source: RamParameters,
): string | null {
  if (sharedRamChange === 'gains')
    return 'the VM gets shared RAM at the destination, for the direct path';
  // A domain on shared huge pages has no use for dwcp's shared RAM.
  if (reason === null || (sharedRamChange === 'none' && source.ramLayout !== null)) return null;
  const isShared = attributeAt(liveDomain, 'memoryBacking/access', 'mode') === 'shared';
  return `the VM ${isShared ? 'has its own kind of' : 'gets no'} shared RAM at the destination: ${reason}`;
}
