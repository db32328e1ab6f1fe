/**
 * Keeps the identities of each VM's volumes in the replicated log. They are documents, which other
 * hosts store without reading them. Under PBFT one host cannot write a document, so the
 * identities are neither renewed nor trusted for a start there.
 */

import { z } from 'zod';
import {
  findVolume,
  identifyVolumes,
  isVolumeUnchanged,
  readVolumeSamples,
} from '../../hypervisors/vmm/volumes/inspect.ts';
import { blockSamplesSchema, namedVolumeSchema } from '../../hypervisors/vmm/volumes/schemas.ts';
import type { DomainSpec } from '../../ports/domains.ts';
import type { Guest } from '../../ports/hypervisor.ts';
import type { OpenImage } from '../../ports/ownership/history.ts';
import type { StoredSpec } from '../../ports/vms.ts';
import {
  type BlockSamples,
  type FoundVolume,
  type IdentifiedVolume,
  type LoggedVolumes,
  type UsedVolume,
  unsafeReplicaSchema,
  VOLUMES_MAX,
  type VolumeInspector,
} from '../../ports/volumes.ts';
import { isCephImage } from '../../protocols/vmm/disks/ceph-names.ts';
import {
  type BackingVolume,
  backingVolumesToCheck,
  refusalOfVolume,
  samplesToFind,
  type VolumeRecord,
  volumesToCheck,
  wrongVolumeError,
} from '../../protocols/vms/boot-volumes.ts';
import { homeHostOf } from '../../protocols/vms/domains/knowledge.ts';
import { isDeletedSpec } from '../../protocols/vms/domains/mirror.ts';
import { isDeclaredShared } from '../../protocols/volumes/declared.ts';
import {
  compareVolumeIdentity,
  hasSameInode,
  hasStorageIdentity,
  needsIdentityRenewal,
} from '../../protocols/volumes/identity.ts';
import { type Completion, succeeded } from '../../util/errors.ts';
import { type InterruptibleWork, mapInterruptibly, runInSlices } from '../../util/slices.ts';
import { call, runSteps, type Steps, sleep } from '../../util/steps.ts';
import { type DocumentKind, Shelf, type ShelfDependencies } from '../consensus/shelf.ts';
import { writableDisksOfSpec } from '../definitions/defined-disks.ts';
import { DEFINITION_DOCUMENT_KIND, type Definition } from '../definitions/definition.ts';
import { domainContentsOf } from '../definitions/domain-contents.ts';
import { amount, name } from '../schemas.ts';
import { sampleLastWrites } from './last-writes.ts';
import { findUnsafeReplicas } from './replicas.ts';

const backingFileSummarySchema = z.object({
  top: z.string().optional(),
  summary: z.string().optional(),
});
export const VOLUME_DOCUMENT_KIND: DocumentKind<VolumeRecord> = {
  prefix: 'volumes/',
  purpose: 'upkeep',
  schema: z.object({
    host: name,
    revision: amount,
    volumes: z.array(namedVolumeSchema).max(VOLUMES_MAX),
    backing: z.array(namedVolumeSchema.and(backingFileSummarySchema)).max(VOLUMES_MAX),
    provenShared: z.array(z.string()).max(VOLUMES_MAX),
    lastWrites: z.array(blockSamplesSchema).max(VOLUMES_MAX).optional(),
    unsafeReplicas: z.array(unsafeReplicaSchema).max(VOLUMES_MAX).optional(),
  }),
};

/** An identity can change under a running VM: `pvmove` does that, and so does deleting a probe. */
const REIDENTIFY_VOLUMES_INTERVAL_US = 60_000_000;
const RECORD_RETRY_DELAY_US = 2_000_000;
const RECORDING_POLL_MS = 10;
/** More than each new record adds, so that those of vanished VMs cannot pile up. */
const PRUNE_BATCH_SIZE = 4;

/** The work of recording one revision of a VM's history. */
interface VolumeRecordingState {
  readonly revision: number;
  /** Infinite while a refresh runs. */
  nextRefreshAtUs: number;
  /** Kept for the next try, because new probes would in time displace the one in the log. */
  readonly volumesByFile: Map<string, IdentifiedVolume>;
  readonly provenShared: Set<string>;
  /** The `FoundVolume.localId` that each path had while its probe was there. */
  readonly localIdByFile: Map<string, string>;
  /** The samples of backing files, by their chain. Only a commit writes to them, and it shortens that. */
  readonly sampleSummaryByChain: Map<string, string | undefined>;
}

interface ExpectedSamples {
  readonly lastHost: string;
  readonly volume: IdentifiedVolume;
  readonly samples: BlockSamples;
}

/** Returns those of the files that some other host provably sees. */
type FindSharedFiles = (files: readonly string[]) => Steps<readonly string[]>;

export class VolumeRegistry {
  readonly #dependencies: ShelfDependencies;
  readonly #volumeHost: VolumeInspector;
  readonly #findSharedFiles: FindSharedFiles;
  readonly #records: Shelf<VolumeRecord>;
  readonly #definitions: Shelf<Definition>;
  readonly #recordingStateByGuest = new WeakMap<Guest, VolumeRecordingState>();

  constructor(dependencies: ShelfDependencies, host: VolumeInspector, findShared: FindSharedFiles) {
    this.#findSharedFiles = findShared;
    this.#dependencies = dependencies;
    this.#volumeHost = host;
    this.#records = new Shelf(dependencies, VOLUME_DOCUMENT_KIND);
    this.#definitions = new Shelf(dependencies, DEFINITION_DOCUMENT_KIND);
  }

  /** Call it regularly for a VM that runs here, with the images that its history has accepted. */
  refreshRecordIfDue(guest: Guest, images: readonly OpenImage[]): void {
    const { clock } = this.#volumeHost;
    const vm = guest.reference.name;
    const revision = this.#revisionIfLastOwner(vm);
    const hasNothingToRecord = images.length === 0 && this.#records.get(vm) === null;
    if (revision === null || hasNothingToRecord || this.#isPbft) return;
    const lastRecording = this.#recordingStateByGuest.get(guest);
    const recording =
      lastRecording?.revision === revision ? lastRecording : this.#begin(vm, revision);
    if (clock.nowUs() < recording.nextRefreshAtUs) return;
    this.#recordingStateByGuest.set(guest, recording);
    recording.nextRefreshAtUs = Number.POSITIVE_INFINITY;
    runSteps(clock, this.#recordVolumes(guest, images, recording), ({ ok }) => {
      recording.nextRefreshAtUs =
        clock.nowUs() + (ok ? REIDENTIFY_VOLUMES_INTERVAL_US : RECORD_RETRY_DELAY_US);
    });
  }

  /** Call it regularly for a VM that runs here. */
  watchWrites({ reference, handover }: Guest, images: readonly OpenImage[]): void {
    const { provenShared } = this.#records.get(reference.name) ?? {};
    handover?.writes.poll(
      images.map((image) =>
        provenShared?.includes(image.file) ? { ...image, isShared: true } : image,
      ),
    );
  }

  /** Call once the VM's process has ended. */
  *recordLastWrites(guest: Guest): Steps<void> {
    const vm = guest.reference.name;
    while (this.#recordingStateByGuest.get(guest)?.nextRefreshAtUs === Number.POSITIVE_INFINITY)
      yield* sleep(this.#volumeHost.clock, RECORDING_POLL_MS);
    const record = this.#records.get(vm);
    if (record?.revision !== this.#revisionIfLastOwner(vm) || this.#isPbft) return;
    const images = this.#dependencies.applied.machine.histories.get(vm)?.images ?? [];
    const lastWrites: BlockSamples[] = [];
    for (const { file, host, drive } of images) {
      if (drive === null || (host !== null && !record.provenShared.includes(file))) continue;
      const samples = yield* sampleLastWrites(this.#volumeHost, file, guest.handover?.writes);
      if (samples !== null) lastWrites.push(samples);
    }
    if (lastWrites.length === 0 || this.#records.get(vm) !== record) return;
    yield* call<void>((done) => this.#records.put(vm, { ...record, lastWrites }, done));
  }

  /** The samples of the VM's last stop, which a start on this host must find. */
  samplesToFind(vm: string, spec: StoredSpec): readonly ExpectedSamples[] {
    const record = this.#records.get(vm);
    if (record?.lastWrites === undefined || this.#isPbft) return [];
    const { self: host, applied } = this.#dependencies;
    const start = {
      host,
      ownership: applied.machine.get(vm),
      history: applied.machine.histories.get(vm),
      currentAt: spec.kind === 'libvirt' ? spec.currentAt : undefined,
      exclusiveFiles: writableDisksOfSpec(spec)
        .filter(({ isShareable }) => !isShareable)
        .map(({ location }) => location),
    };
    return samplesToFind(start, record).flatMap((samples) => {
      const volume = record.volumes.find(({ file }) => file === samples.file);
      return volume ? { lastHost: record.host, volume, samples } : [];
    });
  }

  /** Call after a definition has changed. The disks of a running VM are current as they are logged. */
  onDefinitionChanged(vm: string, spec: StoredSpec | null, done: Completion<void>): void {
    const { machine } = this.#dependencies.applied;
    const isRunning = machine.get(vm)?.epoch === (machine.histories.get(vm)?.ranEpoch ?? 0);
    const areDisksDeclaredCurrent = spec?.kind === 'qemu' && spec.disksAreCurrent && !isRunning;
    const isObsolete =
      this.#records.get(vm) !== null && (areDisksDeclaredCurrent || !this.vmExists(vm));
    if (isObsolete && !this.#isPbft) this.#records.put(vm, null, done);
    else done(succeeded(undefined));
  }

  /** Null under PBFT, where one host's word does not count. */
  trustedRecordOf(vm: string): VolumeRecord | null {
    return this.#isPbft ? null : this.#records.get(vm);
  }

  /** The domain as if its proven disks were declared shared. A proof lapses when the disks may have moved. */
  withProvenSharedDisks(vm: string, spec: DomainSpec): DomainSpec {
    const record = this.#records.get(vm);
    const revision = this.#dependencies.applied.machine.histories.get(vm)?.revision;
    if (record === null || record.revision !== revision || this.#isPbft) return spec;
    // An operator has since declared the files of one host current.
    if ((spec.currentAt ?? -1) >= revision) return spec;
    return { ...spec, sharedDisks: [...spec.sharedDisks, ...record.provenShared] };
  }

  /** Throws if a path of the VM leads to another volume here than the VM last wrote to. */
  *checkVolumesBeforeBoot(vm: string, spec: StoredSpec): Steps<void> {
    if (spec.kind === 'memory' || this.#isPbft) return;
    const record = this.#records.get(vm);
    const { self: host, applied } = this.#dependencies;
    if (record === null) return;
    // An adoption vouches only for the volumes of its own host.
    const currentAt = spec.kind === 'libvirt' && spec.host === host ? spec.currentAt : undefined;
    const isOnDiskHost =
      spec.kind === 'qemu' || homeHostOf(spec, applied.machine.histories.get(vm)) === host;
    const boot = {
      ...spec,
      vm,
      host,
      files: diskFilesOf(spec),
      currentAt,
      canStartWithoutSharingProof: isOnDiskHost,
    };
    for (const volume of volumesToCheck(boot, record)) {
      const volumeLookup = yield* findVolume(this.#volumeHost, volume.file);
      const refusal = refusalOfVolume(boot, record, volume, volumeLookup);
      if (refusal !== null) throw refusal;
    }
    for (const { file, identity, top, summary } of backingVolumesToCheck(boot, record)) {
      if (
        compareVolumeIdentity(identity, yield* findVolume(this.#volumeHost, file)) !== 'different'
      )
        continue;
      const samples = yield* readVolumeSamples(this.#volumeHost, file, 'quick');
      if (samples === null || samples.summary === summary) continue;
      const what = `${file}, a backing file of ${top}, has other content on ${host} than "${vm}" last read on ${record.host}`;
      throw wrongVolumeError(boot, what);
    }
  }

  /**
   * The home of a domain, and the disks and backing files that the log knows from its last run. Only the home can vouch
   * for the others, and for all once an operator has overruled the log. Null if the domain is at home.
   */
  remoteHomeOf(
    vm: string,
    spec: DomainSpec,
  ): { home: string; loggedFiles: readonly string[] } | null {
    const home = homeHostOf(spec, this.#dependencies.applied.machine.histories.get(vm));
    if (home === null || home === this.#dependencies.self) return null;
    const record = this.trustedRecordOf(vm);
    if (record === null || (spec.currentAt ?? -1) >= record.revision)
      return { home, loggedFiles: [] };
    return { home, loggedFiles: [...record.volumes, ...record.backing].map(({ file }) => file) };
  }

  /** What a copy of the disks of `vm` to this host must respect. */
  loggedVolumesFor(vm: string): LoggedVolumes {
    const sourceEpoch =
      this.#dependencies.applied.machine.get(vm)?.epoch ?? Number.POSITIVE_INFINITY;
    return {
      sourceEpoch,
      volumesOfOtherVms: () => runInSlices(this.#volumeHost.clock, this.#volumesUsedByOthers(vm)),
    };
  }

  *#volumesUsedByOthers(vm: string): InterruptibleWork<readonly UsedVolume[]> {
    yield* this.#definitions.parseAll();
    const { machine } = this.#dependencies.applied;
    const vms = new Set([
      ...machine.list().map((each) => each.vm),
      ...this.#definitions.all().keys(),
    ]);
    vms.delete(vm);
    return (yield* mapInterruptibly(vms, (other) => this.#volumesUsedBy(other))).flat();
  }

  /** A VM that has not run under this release is known by its paths alone. */
  #volumesUsedBy(vm: string): readonly UsedVolume[] {
    const { self, applied } = this.#dependencies;
    const { volumes = [], backing = [] } = this.#records.get(vm) ?? {};
    const images = applied.machine.histories.get(vm)?.images ?? [];
    const currentVolumes = images.map(({ file, host }): UsedVolume => {
      const identity = volumes.find((each) => each.file === file)?.identity ?? null;
      const isIdentifiedOnOtherHost =
        (host ?? self) !== self && identity !== null && hasStorageIdentity(identity);
      return {
        vm,
        file,
        identity,
        isIdentifiedByLocalPath: !isIdentifiedOnOtherHost && !isCephImage(file),
        isWritten: true,
      };
    });
    const registeredFiles = new Set(
      images.flatMap(({ file, formerFiles }) => [file, ...formerFiles]),
    );
    const definition = this.#definitions.get(vm);
    const unopenedFiles = (definition ? diskFilesOf(definition.spec) : []).filter(
      (file) => !registeredFiles.has(file),
    );
    return [
      ...currentVolumes,
      ...volumes
        .filter(({ file }) => isCephImage(file))
        .map((each) => ({ ...each, vm, isIdentifiedByLocalPath: false })),
      ...backing.map((each) => ({
        ...each,
        vm,
        isIdentifiedByLocalPath: !hasStorageIdentity(each.identity),
      })),
      ...unopenedFiles.map((file) => ({ vm, file, identity: null, isIdentifiedByLocalPath: true })),
    ];
  }

  /** A restarted agent carries on with the identities that it has logged. */
  #begin(vm: string, revision: number): VolumeRecordingState {
    const logged = this.#records.get(vm);
    const { volumes = [], provenShared = [] } = logged?.revision === revision ? logged : {};
    const volumesByFile = new Map(volumes.map((each) => [each.file, each]));
    return {
      revision,
      nextRefreshAtUs: 0,
      volumesByFile,
      localIdByFile: new Map(),
      sampleSummaryByChain: new Map(),
      provenShared: new Set(provenShared),
    };
  }

  *#recordVolumes(
    { reference: { name: vm, kind } }: Guest,
    images: readonly OpenImage[],
    recording: VolumeRecordingState,
  ): Steps<void> {
    const { revision, provenShared } = recording;
    // The definition of a plain QEMU VM says of each disk whether it is shared.
    if (kind === 'libvirt') yield* this.#detectUndeclaredSharedDisks(vm, images, recording);
    const volumes: IdentifiedVolume[] = [];
    for (const file of new Set([...images.map((image) => image.file), ...provenShared])) {
      const isShared = images.some((image) => image.file === file && image.isShared);
      const volume = yield* this.#renewVolumeIdentity(
        file,
        isShared || provenShared.has(file),
        recording,
      );
      if (volume !== undefined) volumes.push(volume);
    }
    const backing: BackingVolume[] = [];
    for (const image of images) backing.push(...(yield* this.#backingVolumesOf(image, recording)));
    const sharedFiles = images.filter(({ isShared }) => isShared).map(({ file }) => file);
    const unsafeReplicas = yield* findUnsafeReplicas(this.#volumeHost, [
      ...sharedFiles,
      ...provenShared,
    ]);
    const logged = this.#records.get(vm);
    const record = VOLUME_DOCUMENT_KIND.schema.parse({
      host: this.#dependencies.self,
      revision,
      volumes,
      backing,
      provenShared: volumes.map(({ file }) => file).filter((file) => provenShared.has(file)),
      ...(logged?.revision === revision && { lastWrites: logged.lastWrites }),
      ...(unsafeReplicas.length > 0 && { unsafeReplicas }),
    });
    if (this.#revisionIfLastOwner(vm) !== revision) return;
    if (JSON.stringify(record) === JSON.stringify(logged)) return;
    if (logged === null) this.#pruneRemovedVms();
    yield* call<void>((done) => this.#records.put(vm, record, done));
  }

  *#backingVolumesOf(
    { file: top, backingFiles, isShared }: OpenImage,
    { sampleSummaryByChain }: VolumeRecordingState,
  ): Steps<readonly BackingVolume[]> {
    const volumes = yield* identifyVolumes(this.#volumeHost, backingFiles);
    if (!isShared) return volumes;
    const backing: BackingVolume[] = [];
    for (const volume of volumes) {
      const key = JSON.stringify([volume, backingFiles]);
      if (!sampleSummaryByChain.has(key))
        sampleSummaryByChain.set(
          key,
          (yield* readVolumeSamples(this.#volumeHost, volume.file, 'quick'))?.summary,
        );
      backing.push({ ...volume, top, summary: sampleSummaryByChain.get(key) });
    }
    return backing;
  }

  /** The volume's identity, which is taken again only if the last one no longer serves. */
  *#renewVolumeIdentity(
    file: string,
    isShared: boolean,
    { volumesByFile, localIdByFile }: VolumeRecordingState,
  ): Steps<IdentifiedVolume | undefined> {
    const previousVolume = volumesByFile.get(file);
    const isCeph = isCephImage(file);
    // Asking Ceph takes a process, and an open image keeps its id.
    if (isCeph && previousVolume && hasStorageIdentity(previousVolume.identity))
      return previousVolume;
    if (
      previousVolume &&
      (yield* isVolumeUnchanged(this.#volumeHost, previousVolume, localIdByFile.get(file)))
    )
      return previousVolume;
    const volumeLookup = isCeph ? null : yield* findVolume(this.#volumeHost, file);
    const [volume] =
      isCeph ||
      previousVolume === undefined ||
      needsIdentityRenewal(previousVolume.identity, volumeLookup, localIdByFile.get(file))
        ? yield* identifyVolumes(this.#volumeHost, [file], isShared ? 'log' : undefined)
        : [previousVolume];
    if (volume === undefined) return undefined;
    volumesByFile.set(file, volume);
    const isSameVolume = (now: FoundVolume): boolean =>
      compareVolumeIdentity(volume.identity, now) === 'same' ||
      (volume.identity.probe === null && hasSameInode(volume.identity, now.identity));
    if (volumeLookup && (volume !== previousVolume || isSameVolume(volumeLookup)))
      localIdByFile.set(file, volumeLookup.localId);
    return volume;
  }

  /** An overlay counts as shared only together with its backing files. */
  *#detectUndeclaredSharedDisks(
    vm: string,
    images: readonly OpenImage[],
    recording: VolumeRecordingState,
  ): Steps<void> {
    const { provenShared, volumesByFile } = recording;
    const spec = this.#definitions.get(vm)?.spec;
    const declaredShared = spec?.kind === 'libvirt' ? spec.sharedDisks : [];
    for (const { file, isShared, backingFiles } of images) {
      if (isShared || provenShared.has(file)) continue;
      const backingChain = [
        file,
        ...backingFiles.filter((each) => !isDeclaredShared(each, declaredShared)),
      ];
      if ((yield* this.#findSharedFiles(backingChain)).length < backingChain.length) continue;
      for (const each of backingChain) provenShared.add(each);
      volumesByFile.delete(file);
    }
  }

  #pruneRemovedVms(): void {
    const removedVms = [...this.#records.names()].filter((vm) => !this.vmExists(vm));
    for (const vm of removedVms.slice(0, PRUNE_BATCH_SIZE)) this.#records.put(vm, null, () => {});
  }

  /** The revision of the VM's history. Null if another host has owned the VM since this one. */
  #revisionIfLastOwner(vm: string): number | null {
    const history = this.#dependencies.applied.machine.histories.get(vm);
    return history?.lastOwner === this.#dependencies.self ? history.revision : null;
  }

  /** Also true for a domain that libvirt has dropped, whose definition the log still keeps. */
  isDeleted(vm: string): boolean {
    const spec = this.#definitions.get(vm)?.spec;
    if (spec?.kind !== 'libvirt') return !this.vmExists(vm);
    return isDeletedSpec(spec, this.#dependencies.applied.machine.histories.get(vm));
  }

  vmExists(vm: string): boolean {
    const isDefined = this.#definitions.document(vm) !== undefined;
    return isDefined || this.#dependencies.applied.machine.get(vm) !== null;
  }

  get #isPbft(): boolean {
    return this.#dependencies.applied.machine.eraVoting.era.engine === 'pbft';
  }
}

function diskFilesOf(spec: StoredSpec): readonly string[] {
  if (spec.kind === 'memory') return [];
  if (spec.kind === 'qemu') return [...spec.sharedDisks, ...spec.localDisks];
  return domainContentsOf(spec)?.files ?? [];
}
