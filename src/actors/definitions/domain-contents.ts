/**
 * What the XML of a domain in the log says. Parsing it takes about a millisecond, and listings,
 * starts and migrations look at many domains, so each revision is parsed once.
 */
import type { DomainSpec } from '../../ports/domains.ts';
import type { VmHistory } from '../../ports/ownership/history.ts';
import type { WritableDisk } from '../../ports/vmm/disk-images.ts';
import { writableDisksOf } from '../../protocols/libvirt/definition.ts';
import {
  filesOfDomain,
  type InventoryFile,
  isDiskImage,
  isFirmwareState,
  isPackaged,
  isWritten,
} from '../../protocols/libvirt/files.ts';
import { parseXml } from '../../protocols/libvirt/xml.ts';
import { attempt } from '../../util/steps.ts';

export interface DomainContents {
  readonly inventory: readonly Pick<InventoryFile, 'file' | 'role' | 'format'>[];
  /** The files that it writes to. */
  readonly files: readonly string[];
  readonly disks: readonly WritableDisk[];
  readonly firmwareState: readonly string[];
  readonly nvram: string | null;
  /** The read-only images that it needs, apart from those of a package. */
  readonly discs: readonly string[];
}

const contentsBySpec = new WeakMap<DomainSpec, DomainContents | null>();

/** Null for damaged XML. */
export function domainContentsOf(spec: DomainSpec): DomainContents | null {
  if (!contentsBySpec.has(spec)) contentsBySpec.set(spec, parseDomainContents(spec));
  return contentsBySpec.get(spec) ?? null;
}

/**
 * The NVRAM and TPM state without which the domain must not boot. A run that came after the last
 * look has made all of it. 0.3.0 never looked, and under PBFT the log does not hear of a look.
 */
export function requiredStateOf(spec: DomainSpec, history: VmHistory | null): readonly string[] {
  const lastLookEpoch = spec.firmwareState === undefined ? 0 : spec.epoch;
  const hasRunSince = (history?.ranEpoch ?? 0) > lastLookEpoch;
  return (hasRunSince ? domainContentsOf(spec) : spec)?.firmwareState ?? [];
}

/**
 * The state that counts as there without a look, so that a look after its loss does not forget it. A
 * migration is a run too, but does not create the TPM that an edit has added for the next start.
 */
export function knownStateOf(spec: DomainSpec, history: VmHistory | null): readonly string[] {
  const wasBooted = history?.migratedFrom === null && history.ranEpoch === history.lastEpoch;
  return (wasBooted ? undefined : spec.firmwareState) ?? requiredStateOf(spec, history);
}

function parseDomainContents({ xml, uuid, sharedDisks }: DomainSpec): DomainContents | null {
  const root = attempt(() => parseXml(xml));
  if (!root.ok) return null;
  const disks = attempt(() => writableDisksOf(root.value, sharedDisks));
  const inventory = filesOfDomain(root.value, uuid);
  const paths = (isWanted: (each: InventoryFile) => boolean): readonly string[] =>
    inventory.filter(isWanted).map(({ file }) => file);
  const discs = paths((each) => each.role === 'medium' && isDiskImage(each) && !each.isOptional);
  return {
    // Without the parsed XML, which would take far more memory than its text.
    inventory: inventory.map(({ file, role, format }) => ({ file, role, format })),
    files: paths(isWritten),
    disks: disks.ok ? disks.value : [],
    firmwareState: paths(isFirmwareState),
    nvram: paths(({ role }) => role === 'nvram')[0] ?? null,
    discs: discs.filter((file) => !isPackaged(file)),
  };
}
