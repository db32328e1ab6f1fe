/**
 * Carries the metadata of snapshots and checkpoints. libvirt migrates no domain that has snapshots,
 * so both hosts keep the metadata in a file of their own, and the one that runs the domain afterwards
 * gives it back to libvirt.
 */

import { brotliCompressSync, brotliDecompressSync, constants } from 'node:zlib';
import type { DomainId, Snapshot } from '../../ports/libvirt/daemon.ts';
import type { LibvirtDriverHost } from '../../ports/libvirt/host.ts';
import type { DomainLaunch } from '../../ports/libvirt/launch-data.ts';
import type { XmlElement } from '../../ports/libvirt/xml.ts';
import {
  invalidSnapshotsError,
  refusalOfSnapshot,
  snapshotForDestination,
  validateSnapshot,
} from '../../protocols/libvirt/snapshots.ts';
import { DwcpError } from '../../util/errors.ts';
import { readJson } from '../../util/input/json.ts';
import { attempt, call, type Steps, tryCall } from '../../util/steps.ts';
import type { Domain } from './domain.ts';

type PackedSnapshots = Pick<DomainLaunch, 'uuid' | 'snapshots'>;
/** A running or a stopped domain. */
export type SnapshotOwner = Pick<Domain, 'host' | 'id' | 'ask'>;

const SNAPSHOTS_JSON_BYTES_MAX = 8 << 20;
/** Half of what launch data may have. Snapshots repeat the domain's XML, so hundreds fit. */
const PACKED_SNAPSHOTS_CHARS_MAX = 32 << 10;
const FAST_BROTLI_OPTIONS = { params: { [constants.BROTLI_PARAM_QUALITY]: 5 } };

/** The domain must not be migrating. */
export function* readSnapshots(domain: Domain): Steps<readonly Snapshot[]> {
  yield* restoreSnapshots(domain);
  return yield* listSnapshots(domain);
}

export function* stashSnapshotMetadata(
  domain: Domain,
  snapshots: readonly Snapshot[],
): Steps<void> {
  const { host, id } = domain;
  if (snapshots.length === 0) return;
  yield* call<void>((done) => host.snapshots.write(id.uuid, snapshots, done));
  yield* deleteSnapshotMetadata(domain, snapshots);
}

export function* deleteSnapshotMetadata(
  domain: Omit<SnapshotOwner, 'host'>,
  snapshots: readonly Snapshot[],
): Steps<void> {
  const { id } = domain;
  // Children go first, so that libvirt gives none a new parent.
  for (const snapshot of [...snapshots].reverse())
    yield* call<void>((done) =>
      domain.ask((libvirt, next) => libvirt.deleteSnapshotMetadata(id, snapshot, next), done),
    );
}

/** Gives libvirt what was set aside or has arrived. After a failure it may be called again. */
export function* restoreSnapshots(domain: SnapshotOwner): Steps<void> {
  const { host, id } = domain;
  if (!host.snapshots.has(id.uuid)) return;
  const stored = yield* call<readonly Snapshot[]>((done) => host.snapshots.read(id.uuid, done));
  for (const snapshot of missingFrom(yield* listSnapshots(domain), stored)) {
    const defined = yield* tryCall<void>((done) =>
      domain.ask((libvirt, next) => libvirt.defineSnapshot(id, snapshot, next), done),
    );
    if (!defined.ok) throw snapshotRestoreError(id, snapshot, defined.error);
  }
  host.snapshots.remove(id.uuid);
}

export function missingFrom(
  known: readonly Snapshot[],
  others: readonly Snapshot[],
): readonly Snapshot[] {
  return others.filter(
    ({ kind, name }) => !known.some((each) => each.kind === kind && each.name === name),
  );
}

export function listSnapshots(domain: SnapshotOwner): Steps<readonly Snapshot[]> {
  return call((done) => domain.ask((libvirt, next) => libvirt.snapshots(domain.id, next), done));
}

/** The value of `snapshots` in the launch data. */
export function packSnapshots(snapshots: readonly Snapshot[]): string | undefined {
  if (snapshots.length === 0) return undefined;
  const json = Buffer.from(JSON.stringify(snapshots.map(snapshotForDestination)));
  const packed =
    json.length <= SNAPSHOTS_JSON_BYTES_MAX &&
    brotliCompressSync(json, FAST_BROTLI_OPTIONS).toString('base64');
  if (packed && packed.length <= PACKED_SNAPSHOTS_CHARS_MAX) return packed;
  const what = `the metadata of the VM's ${snapshots.length} snapshots and checkpoints is too large to migrate`;
  throw new DwcpError('ERR_DWCP_LIMIT', what, {
    hint: 'Delete those that you no longer need.',
    isRetryable: false,
  });
}

/** Compares only names: libvirt may reorder and reformat what it is given back. */
export function matchesDescribedSnapshots(
  snapshots: readonly Snapshot[],
  launch: DomainLaunch,
): boolean {
  const comparisonKeyOf = (all: readonly Snapshot[]): string =>
    all
      .map(({ kind, name }) => `${kind} ${name}`)
      .sort()
      .join('/');
  return (
    comparisonKeyOf(snapshots) === comparisonKeyOf(unpackSnapshots(launch) as readonly Snapshot[])
  );
}

/** The destination's check. */
export function* validateSnapshots(
  host: LibvirtDriverHost,
  { name, launch }: { readonly name: string; readonly launch: PackedSnapshots },
): Steps<readonly Snapshot[]> {
  const id = { name, uuid: launch.uuid };
  const accepted: Snapshot[] = [];
  for (const unvalidatedSnapshot of unpackSnapshots(launch)) {
    const domains: XmlElement[] = [];
    const snapshot = validateSnapshot(unvalidatedSnapshot, id, (domain) => domains.push(domain));
    for (const domain of domains) {
      const checked = yield* tryCall<void>((done) => host.checkXmlAndFiles(domain, done));
      if (!checked.ok) throw refusalOfSnapshot(snapshot, checked.error);
    }
    accepted.push(snapshot);
  }
  return accepted;
}

export function unpackSnapshots({ snapshots }: PackedSnapshots): readonly unknown[] {
  if (snapshots === undefined) return [];
  const limit = { maxOutputLength: SNAPSHOTS_JSON_BYTES_MAX };
  const json = attempt(() => brotliDecompressSync(Buffer.from(snapshots, 'base64'), limit));
  const unvalidatedSnapshots = json.ok && readJson(json.value.toString());
  if (Array.isArray(unvalidatedSnapshots)) return unvalidatedSnapshots;
  throw invalidSnapshotsError();
}

function snapshotRestoreError(id: DomainId, { kind, name }: Snapshot, cause: DwcpError): DwcpError {
  const what = `cannot give the ${kind} "${name}" of "${id.name}" back to libvirt: ${cause.message}`;
  return new DwcpError(cause.code, what, {
    hint: `The agent keeps trying. The metadata is in its data directory, in domains/${id.uuid}.snapshots.`,
  });
}
