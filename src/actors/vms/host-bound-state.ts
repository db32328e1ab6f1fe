/** Reads from a VM's definition and logged volumes what ties it to one host. It opens no file. */

import { dirname } from 'node:path';
import { driveSettings } from '../../hypervisors/qemu/launch/drive-names.ts';
import { tpmDirectoryOf } from '../../hypervisors/qemu/tpm/arguments.ts';
import { readCommandLine } from '../../hypervisors/vmm/command-line.ts';
import type { DomainSpec } from '../../ports/domains.ts';
import type { VmHistory } from '../../ports/ownership/history.ts';
import type { VmSpec } from '../../ports/vms.ts';
import type { HostBoundState } from '../../protocols/vms/protection/obstacles.ts';
import { unsafeReplicaOf } from '../../protocols/vms/protection/replicas.ts';
import { isDeclaredShared } from '../../protocols/volumes/declared.ts';
import { attempt } from '../../util/steps.ts';
import { type Definition, writableImagesOf } from '../definitions/definition.ts';
import { domainContentsOf } from '../definitions/domain-contents.ts';
import { type DiskLocationFacts, hostWithCurrentDisks } from './boot-spec.ts';

type QemuSpec = Extract<VmSpec, { readonly kind: 'qemu' }>;

/** The web UI asks about every VM several times a second. */
const lastReadingByDefinition = new WeakMap<
  Definition,
  { readonly history: VmHistory | null; readonly state: HostBoundState | null }
>();

/** Null if the definition is missing or damaged. */
export function hostBoundStateOf(
  vm: string,
  definition: Definition | null,
  facts: DiskLocationFacts,
): HostBoundState | null {
  if (definition === null) return null;
  const state = stateOfDefinition(vm, definition, facts);
  const { spec } = definition;
  if (state === null || spec.kind === 'memory') return state;
  const unsafeReplica = unsafeReplicaOf(facts.volumes?.trustedRecordOf(vm), spec.sharedDisks);
  return unsafeReplica === undefined ? state : { ...state, unsafeReplica };
}

function stateOfDefinition(
  vm: string,
  definition: Definition,
  facts: DiskLocationFacts,
): HostBoundState | null {
  const { spec } = definition;
  if (spec.kind === 'memory') return { isDomain: false };
  if (spec.kind === 'libvirt')
    return stateOfDomain(
      spec,
      (facts.volumes?.withProvenSharedDisks(vm, spec) ?? spec).sharedDisks,
    );
  const history = facts.machine.histories.get(vm);
  const last = lastReadingByDefinition.get(definition);
  if (last?.history === history) return last.state;
  const read = attempt(() => stateOfQemu(spec, hostWithCurrentDisks(vm, definition, facts)));
  const state = read.ok ? read.value : null;
  lastReadingByDefinition.set(definition, { history, state });
  return state;
}

function stateOfQemu(spec: QemuSpec, diskHost: string | null): HostBoundState {
  const { args, sharedDisks, localDisks } = spec;
  const tpm = tpmDirectoryOf(args);
  const disk = localDisks.find((file) => tpm === null || !isDeclaredShared(file, [tpm]));
  const tpmState = tpm === null || isDeclaredShared(tpm, sharedDisks) ? undefined : tpm;
  const sharedImages = writableImagesOf(args).filter(
    (file) => sharedDisks.includes(file) && isInDirectory(file),
  );
  const discs = readCommandLine(args)
    .map(driveSettings)
    .flatMap((drive) => (drive?.get('media') === 'cdrom' && drive.get('file')) || []);
  return {
    isDomain: false,
    // A migration may have copied a shared disk to a local one.
    disk: diskHost === null ? undefined : (disk ?? (tpmState ? undefined : `on ${diskHost}`)),
    tpmState,
    disc: findLocalDisc(discs, [...sharedDisks, ...sharedImages.map(dirname)]),
  };
}

function stateOfDomain(spec: DomainSpec, sharedDisks: readonly string[]): HostBoundState | null {
  const contents = domainContentsOf(spec);
  if (contents === null) return null;
  const { files, firmwareState, nvram, discs } = contents;
  const isLocal = (file: string): boolean => !isDeclaredShared(file, sharedDisks);
  const disks = files.filter((file) => !firmwareState.includes(file));
  const sharedImages = disks.filter((file) => !isLocal(file) && isInDirectory(file));
  return {
    isDomain: true,
    hasSavedMemory: spec.isSaved,
    disk: disks.find(isLocal),
    tpmState: firmwareState.find((path) => path !== nvram && isLocal(path)),
    disc: findLocalDisc(discs, [...sharedDisks, ...sharedImages.map(dirname)]),
    nvram: nvram !== null && isLocal(nvram) ? nvram : undefined,
    sharedImage: sharedImages[0],
  };
}

/** What lies beside a shared image is shared too. That does not hold for a device. */
function isInDirectory(image: string): boolean {
  return /^\/(?!dev\/)[^/]+\/./.test(image);
}

function findLocalDisc(discs: readonly string[], shared: readonly string[]): string | undefined {
  return discs.find((file) => file.startsWith('/') && !isDeclaredShared(file, shared));
}
