/** Everything that a node does with the identities of volumes, for every kind of VM. */

import { forAllDisksSettled } from '../../hypervisors/vmm/disks/fan-out.ts';
import { identifyVolumes } from '../../hypervisors/vmm/volumes/inspect.ts';
import type {
  DescribableGuest,
  Guest,
  GuestDescription,
  MigrationRequestOptions,
} from '../../ports/hypervisor.ts';
import type { LeftoverReport } from '../../ports/leftovers.ts';
import type { Random } from '../../ports/random.ts';
import type { Launch } from '../../ports/vmm/launch-data.ts';
import type { StoredSpec } from '../../ports/vms.ts';
import type { IdentifiedVolume, SourceFiles, VolumeInspector } from '../../ports/volumes.ts';
import type { WriteWatch } from '../../ports/write-watch.ts';
import { wrongVolumeError } from '../../protocols/vms/boot-volumes.ts';
import { isDeclaredShared } from '../../protocols/volumes/declared.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { call, runSteps, type Steps, tryCall, withTimeout } from '../../util/steps.ts';
import { noAnswerError, PeerCalls } from '../calls.ts';
import type { ShelfDependencies } from '../consensus/shelf.ts';
import { writableDisksOfSpec } from '../definitions/defined-disks.ts';
import type { ActorHost } from '../host/system.ts';
import { linkDownError } from '../link/errors.ts';
import type { PeerLinks } from '../router.ts';
import type { NodeView } from '../view/view.ts';
import { answerVolumeQueries, type ComparedVolume, pairWithAnswers } from './comparison.ts';
import { compareFlushedVolumes, peerHasBlocks, samplesChangedSince } from './last-writes.ts';
import { HostLeftovers } from './leftovers.ts';
import {
  describeWithVolumes,
  findSharedVolumes,
  type MigrationRoute,
  sharedVolumesOf,
} from './migration.ts';
import { refuseDifferentReadFiles, type StartAwayFromHome } from './read-files.ts';
import { VolumeRegistry } from './registry.ts';
import { refuseUnsafeReplicas, warnOfUnidentifiedDevices } from './replicas.ts';
import {
  type FileRequest,
  type LeftoverRequest,
  VOLUME_CALLS,
  type VolumeAnswerTo,
  type VolumeComparison,
  type VolumeQuery,
  type VolumeRequest,
} from './requests.ts';
import { findTargetUser, identifyTarget, refuseTargetVolumesInUse } from './target-users.ts';

/** The VM is frozen while its volumes are sampled, so storage that hangs must not hold it up. */
const SAMPLING_TIMEOUT_US = 10_000_000;
/** A stopped VM stays registered until its samples are logged, so that no start overtakes them. */
const STOP_RECORD_TIMEOUT_US = 2_000_000;
/** For a host that a start or a migration can do without. Both are awaited for much longer. */
const PEER_ANSWER_TIMEOUT_MS = 5_000;
/** Below the command line's timeout. A host that needs longer goes on deleting. */
const DELETION_TIMEOUT_MS = 25_000;
const PEERS_ASKED_MAX = 8;

export interface VolumesDependencies extends ShelfDependencies {
  readonly links: PeerLinks;
  readonly random: Random;
  readonly view: Pick<NodeView, 'links'>;
  readonly warn: (fields: { readonly vm: string }, message: string) => void;
}

interface Switchover {
  readonly to: string;
  readonly launch: Launch;
  readonly writes: WriteWatch | undefined;
}

interface SamplingFailure {
  readonly warning: string;
  readonly isCurrent: () => boolean;
}

export class HostVolumes {
  readonly registry: VolumeRegistry;
  readonly calls: PeerCalls<VolumeRequest, typeof VOLUME_CALLS.answerSchemas>;
  readonly #dependencies: VolumesDependencies;
  readonly #volumeHost: VolumeInspector;
  readonly #leftovers: HostLeftovers | undefined;
  /** The last failure to record or read each VM's samples. */
  readonly #failureByVm = new Map<string, SamplingFailure>();

  constructor(actors: ActorHost, host: VolumeInspector, dependencies: VolumesDependencies) {
    this.#dependencies = dependencies;
    this.#volumeHost = host;
    this.registry = new VolumeRegistry(dependencies, host, (files) =>
      this.#findFilesSharedWithPeers(files),
    );
    this.#leftovers =
      host.leftovers &&
      new HostLeftovers({
        self: dependencies.self,
        host,
        store: host.leftovers,
        machine: () => dependencies.applied.machine,
        registry: this.registry,
        peers: () => [...dependencies.view.links.keys()],
        ask: this.#askHosts.bind(this),
      });
    this.calls = new PeerCalls(actors, VOLUME_CALLS, {
      ...dependencies,
      serve: (request, done, peer) => runSteps(host.clock, this.#answer(request, peer), done),
    });
  }

  /** Without `mayAskHome` it writes no probe, and knows only what it would know if the home were down. */
  checkVolumesBeforeBoot(
    vm: string,
    spec: StoredSpec,
    done: Completion<void>,
    mayAskHome = true,
  ): void {
    runSteps(this.#volumeHost.clock, this.#checkVolumesBeforeBoot(vm, spec, mayAskHome), done);
  }

  /** Asks these hosts to list or to delete their leftovers. */
  *askForLeftovers(hosts: readonly string[], request: LeftoverRequest): Steps<LeftoverReport> {
    const timeoutMs =
      request.type === 'deleteLeftovers' ? DELETION_TIMEOUT_MS : PEER_ANSWER_TIMEOUT_MS;
    const answers = yield* this.#askHosts(hosts, request, timeoutMs);
    const outcomes = hosts.map((host) => ({
      host,
      outcome: answers.get(host) ?? failed<never>(linkDownError(host)),
    }));
    return {
      files: outcomes.flatMap(({ host, outcome }) =>
        outcome.ok ? outcome.value.map((each) => ({ host, ...each })) : [],
      ),
      unanswered: outcomes.flatMap(({ host, outcome }) =>
        outcome.ok ? [] : { host, reason: outcome.error.message },
      ),
    };
  }

  sourceFilesOf(vm: string, source: string): SourceFiles {
    return {
      readNvram: (file, done) => this.calls.call(source, { type: 'readNvram', vm, file }, done),
    };
  }

  refuseUnsafeReplicas(vm: string, spec: StoredSpec, done: Completion<void>): void {
    runSteps(this.#volumeHost.clock, refuseUnsafeReplicas(this.#volumeHost, vm, spec), done);
  }

  warnOfUnidentifiedDevices(
    vm: string,
    spec: StoredSpec,
    done: Completion<readonly string[]>,
  ): void {
    const record = this.registry.trustedRecordOf(vm);
    const steps = warnOfUnidentifiedDevices(this.#volumeHost, vm, spec, record);
    runSteps(this.#volumeHost.clock, steps, done);
  }

  describe(
    guest: DescribableGuest,
    options: MigrationRequestOptions & { readonly to: string },
    done: Completion<GuestDescription>,
  ): void {
    runSteps(this.#volumeHost.clock, this.#describeGuestForMigration(guest, options), done);
  }

  /**
   * The last check before a frozen VM is handed to `to`. Completes with its warnings, and at once if
   * there is nothing to compare.
   */
  checkVolumesAtSwitchover(
    { to, launch, writes }: Switchover,
    done: Completion<readonly string[]>,
  ): void {
    const volumes = sharedVolumesOf(launch);
    if (volumes.length === 0) return done(succeeded([]));
    const timeoutError = (): DwcpError => {
      const files = volumes.map(({ file }) => file).join(', ');
      const what = `${this.#dependencies.self} and ${to} could not compare ${files} in time`;
      const hint = 'Check that the storage answers on both hosts, and migrate again.';
      return new DwcpError('ERR_DWCP_TIMEOUT', what, { hint });
    };
    const comparisonSteps = compareFlushedVolumes(this.#migrationRouteTo(to), volumes, writes);
    withTimeout(this.#volumeHost.clock, SAMPLING_TIMEOUT_US, comparisonSteps, timeoutError, done);
  }

  /** Logs samples of the last writes of a VM whose process has ended. Without them a start goes unchecked. */
  recordStop(guest: Guest, done: Completion<void>): void {
    const { self, applied } = this.#dependencies;
    const vm = guest.reference.name;
    const lastRun = (): number | undefined => applied.machine.histories.get(vm)?.ranEpoch;
    const stoppedRun = lastRun();
    const timeoutError = (): DwcpError => noAnswerError(self);
    const steps = this.registry.recordLastWrites(guest);
    withTimeout(this.#volumeHost.clock, STOP_RECORD_TIMEOUT_US, steps, timeoutError, (outcome) => {
      if (outcome.ok) this.#failureByVm.delete(vm);
      else {
        const warning = `cannot record the last writes of "${vm}", so its next start does not look for them: ${outcome.error.message}`;
        this.#noteFailure(vm, { warning, isCurrent: () => lastRun() === stoppedRun });
      }
      done(outcome);
    });
  }

  /** The VMs whose next start, or whose run here, lacks the check for their last writes. */
  warnings(): readonly string[] {
    return [...this.#failureByVm]
      .filter(([vm, { isCurrent }]) => this.registry.vmExists(vm) && isCurrent())
      .map(([, { warning }]) => warning);
  }

  #noteFailure(vm: string, failure: SamplingFailure): void {
    for (const other of this.#failureByVm.keys())
      if (!this.registry.vmExists(other)) this.#failureByVm.delete(other);
    this.#failureByVm.set(vm, failure);
    this.#dependencies.warn({ vm }, failure.warning);
  }

  *#describeGuestForMigration(
    guest: DescribableGuest,
    options: MigrationRequestOptions & { readonly to: string },
  ): Steps<GuestDescription> {
    const { to } = options;
    const description = yield* describeWithVolumes(this.#migrationRouteTo(to), guest, options);
    if (!options.overwriteDisks) return description;
    const { self, view } = this.#dependencies;
    const migration = { vm: description.name, to, hosts: [self, ...view.links.keys()] };
    const { copied } = description.launch.disks;
    yield* refuseTargetVolumesInUse(this.#askHosts.bind(this), migration, copied);
    return description;
  }

  *#answer(request: VolumeRequest, peer: string): Steps<unknown> {
    switch (request.type) {
      case 'readNvram':
        return yield* this.#readNvram(request, peer);
      case 'listLeftovers':
        return this.#leftovers ? yield* this.#leftovers.list(request) : [];
      case 'deleteLeftovers': {
        const { self, applied } = this.#dependencies;
        if (peer !== self && applied.machine.eraVoting.era.engine === 'pbft')
          throw new DwcpError('ERR_DWCP_UNSUPPORTED', `under PBFT, run the command on ${self}`);
        return this.#leftovers ? yield* this.#leftovers.delete(request.vm) : [];
      }
      default:
        return yield* answerVolumeRequest(this.#volumeHost, request);
    }
  }

  /** UEFI variables can hold secrets, so only the destination of their VM gets them. */
  *#readNvram({ vm, file }: { vm: string; file: string }, peer: string): Steps<Uint8Array> {
    const { contents } = this.#volumeHost;
    if (!contents || this.#dependencies.applied.machine.get(vm)?.migration?.to !== peer)
      throw new DwcpError('ERR_DWCP_GUEST_STATE', `"${vm}" is not migrating to ${peer}`);
    return yield* call<Uint8Array>((done) => contents.readNvram(vm, file, done));
  }

  *#askHosts<R extends VolumeRequest>(
    hosts: readonly string[],
    request: R,
    timeoutMs = PEER_ANSWER_TIMEOUT_MS,
  ): Steps<ReadonlyMap<string, Outcome<VolumeAnswerTo<R>>>> {
    const { self, links } = this.#dependencies;
    const answers = new Map<string, Outcome<VolumeAnswerTo<R>>>();
    const ask = (peer: string, done: Completion<VolumeAnswerTo<R>>): void => {
      if (peer !== self) return this.calls.call(peer, request, done, { timeoutMs });
      const steps = this.#answer(request, self) as Steps<VolumeAnswerTo<R>>;
      withTimeout(this.#volumeHost.clock, timeoutMs * 1000, steps, () => noAnswerError(self), done);
    };
    const reachableHosts = hosts.filter((host) => host === self || links.isUp(host));
    const collectAnswer = (host: string, done: Completion<void>): void =>
      ask(host, (answer) => {
        answers.set(host, answer);
        done(succeeded(undefined));
      });
    yield* call<void>((done) => forAllDisksSettled(reachableHosts, collectAnswer, done));
    return answers;
  }

  *#checkVolumesBeforeBoot(vm: string, spec: StoredSpec, mayAskHome: boolean): Steps<void> {
    yield* this.registry.checkVolumesBeforeBoot(vm, spec);
    yield* this.#refuseStaleReplicas(vm, spec);
    const remote = spec.kind === 'libvirt' && this.registry.remoteHomeOf(vm, spec);
    if (!remote) return;
    const { self: host, links } = this.#dependencies;
    const { home } = remote;
    const askHome: StartAwayFromHome['askHome'] = (file, content, done) =>
      this.calls.call(home, { type: 'compareFile', file, ...content }, done, {
        timeoutMs: PEER_ANSWER_TIMEOUT_MS,
      });
    const canAskHome = mayAskHome && links.isUp(home);
    const start = { vm, spec, host, ...remote, askHome: canAskHome ? askHome : null };
    if (canAskHome) yield* this.#refuseOtherVolumesThanAtHome(start);
    const { contents } = this.#volumeHost;
    if (contents) yield* refuseDifferentReadFiles(contents, start);
  }

  /** A home that does not answer cannot prevent a start. */
  *#refuseOtherVolumesThanAtHome(start: StartAwayFromHome): Steps<void> {
    const { vm, spec, host, home, loggedFiles } = start;
    const files = writableDisksOfSpec(spec)
      .map(({ location }) => location)
      .filter((file) => isDeclaredShared(file, spec.sharedDisks) && !loggedFiles.includes(file));
    const volumes = yield* identifyVolumes(this.#volumeHost, files, 'migration');
    if (volumes.length === 0) return;
    const compared = yield* tryCall<readonly ComparedVolume[]>((done) =>
      runSteps(
        this.#volumeHost.clock,
        this.#compareWithPeer(home, volumes, PEER_ANSWER_TIMEOUT_MS),
        done,
      ),
    );
    const mismatch = compared.ok && compared.value.find(({ verdict }) => verdict === 'different');
    if (!mismatch) return;
    const what = `${mismatch.file} on ${host} is not the volume that "${vm}" has on ${home}`;
    throw wrongVolumeError({ vm, kind: 'libvirt', host }, what);
  }

  *#refuseStaleReplicas(vm: string, spec: StoredSpec): Steps<void> {
    const { self: host, applied } = this.#dependencies;
    const isStartedHere = (): boolean => {
      const entry = applied.machine.get(vm);
      return entry?.owner === host && entry.by.type !== 'migrated';
    };
    const expected = this.registry.samplesToFind(vm, spec);
    if (expected.length > 0) this.#failureByVm.delete(vm);
    for (const { lastHost, volume, samples } of expected) {
      const changedSamples = yield* samplesChangedSince(this.#volumeHost, samples, (why) => {
        const warning = `cannot check that ${volume.file} has the last writes of "${vm}": ${why}`;
        this.#noteFailure(vm, { warning, isCurrent: isStartedHere });
      });
      if (changedSamples === null) continue;
      const route = this.#migrationRouteTo(lastHost, PEER_ANSWER_TIMEOUT_MS);
      if (yield* peerHasBlocks(route, volume, changedSamples)) continue;
      const what = `${volume.file} on ${host} lacks what "${vm}" last wrote to it on ${lastHost}, and ${lastHost} does not confirm that it was edited since`;
      throw wrongVolumeError(
        { vm, kind: spec.kind === 'libvirt' ? 'libvirt' : 'qemu', host },
        what,
      );
    }
  }

  *#findFilesSharedWithPeers(files: readonly string[]): Steps<readonly string[]> {
    const peers = [...this.#dependencies.view.links.keys()].slice(0, PEERS_ASKED_MAX);
    const provenFiles: string[] = [];
    for (const peer of peers) {
      const route = this.#migrationRouteTo(peer);
      const unprovenFiles = files.filter((file) => !provenFiles.includes(file));
      if (unprovenFiles.length === 0) break;
      const found = yield* tryCall<readonly IdentifiedVolume[]>((done) =>
        runSteps(this.#volumeHost.clock, findSharedVolumes(route, unprovenFiles), done),
      );
      if (found.ok) provenFiles.push(...found.value.map(({ file }) => file));
    }
    return provenFiles;
  }

  #migrationRouteTo(to: string, timeoutMs?: number): MigrationRoute {
    return {
      host: this.#volumeHost,
      from: this.#dependencies.self,
      to,
      compareVolumes: (queries) => this.#compareWithPeer(to, queries, timeoutMs),
    };
  }

  *#compareWithPeer(
    peer: string,
    volumes: readonly VolumeQuery[],
    timeoutMs?: number,
  ): Steps<readonly ComparedVolume[]> {
    if (volumes.length === 0) return [];
    if (!this.#dependencies.links.isUp(peer)) throw linkDownError(peer);
    const answers = yield* call<readonly VolumeComparison[]>((done) =>
      this.calls.call(peer, { type: 'compareVolumes', volumes }, done, { timeoutMs }),
    );
    return pairWithAnswers(volumes, answers);
  }
}

export function answerVolumeRequest(host: VolumeInspector, request: FileRequest): Steps<unknown> {
  switch (request.type) {
    case 'compareVolumes':
      return answerVolumeQueries(host, request.volumes);
    case 'identifyTarget':
      return identifyTarget(host, request.file);
    case 'findTargetUser':
      return findTargetUser(host, request.target, request.except);
    case 'compareFile':
      return call<boolean>((done) =>
        host.contents ? host.contents.differs(request.file, request, done) : done(succeeded(false)),
      );
  }
}
