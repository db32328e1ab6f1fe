/**
 * A VM in a backup. Another cluster has no history of it, and its epochs and revisions start over.
 * So the definition names the disks that were current, and carries what else guarded a start.
 */
import type { DomainSpec } from '../../ports/domains.ts';
import type { VmHistory } from '../../ports/ownership/history.ts';
import type { VmRules } from '../../ports/placement.ts';
import type { VolumeRecord } from '../../protocols/vms/boot-volumes.ts';
import { refusalToBoot } from '../../protocols/vms/domains/boot.ts';
import { homeHostOf } from '../../protocols/vms/domains/knowledge.ts';
import { isDeletedSpec } from '../../protocols/vms/domains/mirror.ts';
import { type Outcome, outcomeOf } from '../../util/errors.ts';
import { type Definition, savedHistoryOf, writableImagesOf } from '../definitions/definition.ts';
import { domainContentsOf, requiredStateOf } from '../definitions/domain-contents.ts';
import {
  type DiskLocationFacts,
  hasRunWithTpm,
  hostWithCurrentDisks,
  maybeSnapshottedImages,
  specWithCurrentImages,
} from '../vms/boot-spec.ts';

export interface SavedVm {
  readonly vm: string;
  readonly definition: Definition | null;
  readonly rules: VmRules | null;
  readonly volumes?: VolumeRecord | undefined;
}

export function portableDefinition(
  vm: string,
  definition: Definition,
  facts: DiskLocationFacts,
): Definition {
  const { spec, disks: _, unconfirmed: __, savedHistory: ___, ...rest } = definition;
  const history = facts.machine.histories.get(vm);
  const earlierRefusal = savedHistoryOf(definition, history)?.refusal;
  if (spec.kind === 'memory') return { ...rest, spec };
  if (spec.kind === 'libvirt') {
    const host = homeHostOf(spec, history) ?? spec.host;
    const firmwareState = requiredStateOf(spec, history);
    const refusal = refusalOf(outcomeOf(() => checkDomainFiles(vm, spec, history)));
    // The hosts may be new, so a domain that their libvirt lacks was not deleted.
    const marks = { isInstalled: undefined, isDeleted: isDeletedSpec(spec, history) || undefined };
    return {
      ...rest,
      spec: { ...spec, ...marks, host, epoch: 0, currentAt: undefined, firmwareState },
      savedHistory: { refusal: refusal ?? earlierRefusal },
    };
  }
  const host = hostWithCurrentDisks(vm, definition, facts);
  const current = outcomeOf(() => specWithCurrentImages(vm, definition, host ?? facts.self, facts));
  const savedHistory = {
    hasTpmState: hasRunWithTpm(definition, history),
    images: maybeSnapshottedImages(current.ok ? current.value : spec, definition, history),
    refusal: refusalOf(current) ?? earlierRefusal,
  };
  if (!current.ok) return { ...rest, spec, savedHistory };
  // A host's own records of images that left later have a higher epoch, and so stop the start.
  const epoch = Math.max(history?.lastEpoch ?? 0, definition.images?.epoch ?? 0);
  const images = host === null ? null : { host, epoch };
  return { ...rest, spec: current.value, images, savedHistory };
}

/** Throws if even the domain's home must not boot it from the log's definition. */
function checkDomainFiles(vm: string, spec: DomainSpec, history: VmHistory | null): void {
  if (history === null) return;
  const home = homeHostOf(spec, history);
  // Nearly every domain is spared the parsing.
  const namesAllImages = history.images.every(({ file }) => spec.xml.includes(file));
  if (home !== null && history.unreportedOn === null && namesAllImages) return;
  const refusal = refusalToBoot(vm, spec, home ?? spec.host, history);
  if (refusal !== null) throw refusal;
}

function refusalOf(check: Outcome<unknown>): string | undefined {
  return !check.ok && check.error.code === 'ERR_DWCP_LOCAL_DISK' ? check.error.message : undefined;
}

/** Undefined if an operator has overruled the record. Which disks are shared must be proven again. */
export function portableVolumes(
  { spec }: Definition,
  record: VolumeRecord | null,
): VolumeRecord | undefined {
  if (record === null) return undefined;
  if (spec.kind === 'libvirt' && (spec.currentAt ?? -1) >= record.revision) return undefined;
  const { host, volumes, backing } = record;
  return { host, revision: 0, volumes, backing, provenShared: [] };
}

/** A backup of 0.3.0 does not say whether the VM has run, and most have. */
export function withAssumedRun(definition: Definition): Definition {
  const { spec } = definition;
  if (spec.kind === 'memory') return definition;
  if (spec.kind === 'qemu') {
    const savedHistory = { hasTpmState: true, images: writableImagesOf(spec.args) };
    return { ...definition, savedHistory };
  }
  const mayHaveState = /<(?:nvram|tpm|os firmware)\b/.test(spec.xml);
  const firmwareState = mayHaveState ? domainContentsOf(spec)?.firmwareState : [];
  return { ...definition, spec: { ...spec, firmwareState } };
}
