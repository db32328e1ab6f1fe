/**
 * What the XML of a domain in the log says. Parsing it takes about a millisecond, and listings,
 * starts and migrations look at many domains, so each revision is parsed once.
 */
import type { DomainSpec } from '../../ports/domains.ts';
import type { VmHistory } from '../../ports/ownership/history.ts';
import type { WritableDisk } from '../../ports/vmm/disk-images.ts';
import {
  firmwareStateOf,
  nvramOf,
  requiredDiscsOf,
  writableDisksOf,
  writableFilesOfDomain,
} from '../../protocols/libvirt/definition.ts';
import { parseXml } from '../../protocols/libvirt/xml.ts';
import { attempt } from '../../util/steps.ts';

export interface DomainContents {
  readonly files: readonly string[];
  readonly disks: readonly WritableDisk[];
  readonly firmwareState: readonly string[];
  readonly nvram: string | null;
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
  return {
    files: writableFilesOfDomain(root.value, uuid),
    disks: disks.ok ? disks.value : [],
    firmwareState: firmwareStateOf(root.value, uuid),
    nvram: nvramOf(root.value),
    discs: requiredDiscsOf(root.value),
  };
}
