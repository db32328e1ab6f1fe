/** Moves the metadata of snapshots and checkpoints between this host's libvirt and the cluster's log. */

import { createHash } from 'node:crypto';
import type { DomainSpec } from '../../ports/domains.ts';
import type { DomainId, LibvirtConnection, Snapshot } from '../../ports/libvirt/daemon.ts';
import type { LibvirtDriverHost } from '../../ports/libvirt/host.ts';
import type { XmlElement } from '../../ports/libvirt/xml.ts';
import { validateSnapshot, withoutParent } from '../../protocols/libvirt/snapshots.ts';
import { element, formatXml, parseXml } from '../../protocols/libvirt/xml.ts';
import type { Completion, DwcpError } from '../../util/errors.ts';
import { attempt, call, type Steps, tryCall, trySteps } from '../../util/steps.ts';
import {
  deleteSnapshotMetadata,
  missingFrom,
  packSnapshots,
  unpackSnapshots,
} from './snapshots.ts';

export interface SnapshotHost
  extends Pick<LibvirtDriverHost, 'snapshots' | 'keepDefinition' | 'checkXmlAndFiles'> {
  /** Fails if a file of the snapshot is missing, or its image does not have it. */
  readonly checkSnapshotFiles: (snapshot: Snapshot, done: Completion<void>) => void;
  readonly warn: (vm: string, message: string) => void;
}

type Mirror = Pick<DomainSpec, 'uuid' | 'snapshots'>;

const PACKED_CACHE_ENTRIES_MAX = 1_024;

export class MirroredSnapshots {
  readonly #host: SnapshotHost;
  /** Each domain is read every second, and compressing its snapshots takes milliseconds. */
  readonly #packedByDigest = new Map<string, string | undefined>();

  constructor(host: SnapshotHost) {
    this.#host = host;
  }

  /** The value for `DomainSpec.snapshots`. It includes what libvirt has yet to get back. */
  *read(libvirt: LibvirtConnection, id: DomainId): Steps<string | undefined> {
    const stashed = yield* this.#stashed(id);
    const listed = yield* listOf(libvirt, id);
    const all = [...listed, ...missingFrom(listed, stashed)];
    if (all.length === 0) return undefined;
    const digest = createHash('sha256').update(JSON.stringify(all)).digest('base64');
    if (this.#packedByDigest.size === PACKED_CACHE_ENTRIES_MAX) this.#packedByDigest.clear();
    if (!this.#packedByDigest.has(digest)) this.#packedByDigest.set(digest, packSnapshots(all));
    return this.#packedByDigest.get(digest);
  }

  /**
   * Stores those of the mirror's snapshots that are usable here. Call it before the domain is
   * defined, so that a crash cannot leave a definition that seems to have none.
   */
  *stash(id: DomainId, mirror: Mirror): Steps<void> {
    const usable: Snapshot[] = [];
    const dropped: Snapshot[] = [];
    for (const received of unpackSnapshots(mirror)) {
      const domains: XmlElement[] = [];
      const valid = attempt(() => validateSnapshot(received, id, (each) => domains.push(each)));
      if (!valid.ok) {
        this.#host.warn(id.name, `a snapshot is not restored: ${valid.error.message}`);
        continue;
      }
      const snapshot = dropped.reduce(withoutParent, valid.value);
      const checked = yield* trySteps(this.#check(snapshot, domains));
      (checked.ok ? usable : dropped).push(snapshot);
      if (!checked.ok) this.#warnOfLoss(id, snapshot, checked.error);
    }
    yield* keepMetadata(this.#host, id, dropped);
    const store = this.#host.snapshots;
    if (usable.length === 0) store.remove(id.uuid);
    else yield* call<void>((done) => store.write(id.uuid, usable, done));
  }

  /** Gives libvirt what `stash` has stored. A snapshot that it refuses does not keep the VM off. */
  *install(libvirt: LibvirtConnection, id: DomainId): Steps<void> {
    const stashed = yield* this.#stashed(id);
    if (stashed.length === 0) return;
    for (const snapshot of missingFrom(yield* listOf(libvirt, id), stashed)) {
      const defined = yield* tryCall<void>((done) => libvirt.defineSnapshot(id, snapshot, done));
      if (defined.ok) continue;
      if (defined.error.code === 'ERR_DWCP_CLOSED') throw defined.error;
      this.#warnOfLoss(id, snapshot, defined.error);
      yield* keepMetadata(this.#host, id, [snapshot]);
    }
    this.#host.snapshots.remove(id.uuid);
  }

  /** A crash leaves bitmaps that miss writes. Without their checkpoints, the next backup is a full one. */
  *dropBrokenCheckpoints(libvirt: LibvirtConnection, id: DomainId): Steps<void> {
    const checkpoints = (yield* listOf(libvirt, id)).filter(({ kind }) => kind === 'checkpoint');
    // Children go first, because libvirt changes their XML when their parent goes.
    for (const checkpoint of checkpoints.reverse()) {
      if (yield* call<boolean>((done) => libvirt.isCheckpointIntact(id, checkpoint, done)))
        continue;
      yield* call<void>((done) => libvirt.deleteSnapshotMetadata(id, checkpoint, done));
      const what = `the checkpoint "${checkpoint.name}" has lost its bitmap, and was dropped`;
      this.#host.warn(id.name, `${what}. Make a full backup`);
    }
  }

  *#check(snapshot: Snapshot, domains: readonly XmlElement[]): Steps<void> {
    for (const domain of domains)
      yield* call<void>((done) => this.#host.checkXmlAndFiles(domain, done));
    if (snapshot.kind === 'snapshot')
      yield* call<void>((done) => this.#host.checkSnapshotFiles(snapshot, done));
  }

  #warnOfLoss(id: DomainId, { kind, name }: Snapshot, { message }: DwcpError): void {
    this.#host.warn(id.name, `the ${kind} "${name}" is not restored: ${message}`);
  }

  *#stashed({ uuid }: DomainId): Steps<readonly Snapshot[]> {
    const store = this.#host.snapshots;
    if (!store.has(uuid)) return [];
    return yield* call<readonly Snapshot[]>((done) => store.read(uuid, done));
  }
}

/** libvirt undefines no domain that has snapshots. Those that are not `current` are kept in a file. */
export function* dropOldSnapshots(
  host: Pick<SnapshotHost, 'keepDefinition'>,
  libvirt: LibvirtConnection,
  id: DomainId,
  current: readonly Snapshot[],
): Steps<void> {
  const old = yield* listOf(libvirt, id);
  yield* keepMetadata(host, id, missingFrom(current, old));
  yield* deleteSnapshotMetadata({ id, ask: (request, done) => request(libvirt, done) }, old);
}

function* keepMetadata(
  host: Pick<SnapshotHost, 'keepDefinition'>,
  id: DomainId,
  snapshots: readonly Snapshot[],
): Steps<void> {
  if (snapshots.length === 0) return;
  const roots = snapshots.map(({ xml }) => parseXml(xml));
  yield* call<void>((done) =>
    host.keepDefinition(id, formatXml(element('snapshots', {}, roots)), done),
  );
}

function listOf(libvirt: LibvirtConnection, id: DomainId): Steps<readonly Snapshot[]> {
  return call((done) => libvirt.snapshots(id, done));
}
