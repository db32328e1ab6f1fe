/**
 * Encodes and decodes the messages that spread each host's signed resource report ("record"). All
 * validation of a peer's message happens here.
 */

import { dwcp } from '#wire';
import type { HostRecord, HostReport } from '../../ports/group/host-record.ts';
import { WATCHDOG_KINDS } from '../../ports/guard.ts';
import { SHUTDOWN_STAGES } from '../../ports/shutdown.ts';
import { VM_PROBLEM_CAUSES } from '../../ports/vm-problems.ts';
import type { RecordMessage, TransmittedRecord } from '../../protocols/sync/record-types.ts';
import { BUCKETS_MAX, RECORDS_PER_MESSAGE_MAX } from '../../protocols/sync/records.ts';
import { EVERY_HOST, REPORTED_FENCE_DEVICES_MAX } from '../../protocols/vms/fence-coverage.ts';
import { isGuestName, isNodeId } from '../../util/input/name.ts';
import { printable } from '../../util/printable.ts';
import { tryDecode } from '../../util/protobuf.ts';
import { isSafeCounter } from '../membership/wire.ts';

/**
 * The limit for a record's body plus signature, chosen so that a full batch fits one control frame.
 */
const RECORD_BYTES_MAX = 12 * 1024;

export function encodeRecords({ type, ...fields }: RecordMessage): Uint8Array {
  return dwcp.RecordMessage.encode({ [type]: fields }).finish();
}

/** Returns null for a malformed message, or for a message type of a newer release. */
export function decodeRecords(body: Uint8Array): RecordMessage | null {
  const { digest, versions, records } = tryDecode(dwcp.RecordMessage, body) ?? {};
  if (digest)
    return isBucketCount(digest.sums.length) ? { type: 'digest', sums: digest.sums } : null;
  if (versions) {
    const { bucketCount, buckets } = versions;
    if (!isBucketCount(bucketCount)) return null;
    const known = versions.versions.map(({ host, version }) => ({ host, version }));
    return { type: 'versions', bucketCount, buckets, versions: known };
  }
  if (!records) return null;
  return {
    type: 'records',
    records: records.records
      .slice(0, RECORDS_PER_MESSAGE_MAX)
      .flatMap((each) => signedRecordFromWire(each) ?? []),
    wanted: records.wanted.slice(0, RECORDS_PER_MESSAGE_MAX),
  };
}

function isBucketCount(count: number): boolean {
  return count >= 1 && count <= BUCKETS_MAX;
}

/**
 * Decodes a host record, or returns null if it is invalid. The bytes are copied, because a subarray
 * would keep the whole network frame in memory as long as the record.
 */
function signedRecordFromWire(wire: dwcp.SignedRecord): TransmittedRecord | null {
  const { host, version, ageMs, body, proof } = wire;
  const fits = body.length + proof.length <= RECORD_BYTES_MAX;
  if (!fits || !isSafeCounter(version) || !isSafeCounter(ageMs * 1_000)) return null;
  return { host, version, body: new Uint8Array(body), proof: new Uint8Array(proof), ageMs };
}

export function encodeReport(report: HostReport): Uint8Array {
  return new Uint8Array(dwcp.RecordReport.encode(report).finish());
}

/** Returns null if the body cannot be decoded. */
export function decodeReport(body: Uint8Array): HostReport | null {
  const wire = tryDecode(dwcp.RecordReport, body);
  return wire === null ? null : reportFromWire(wire);
}

export function recordToWire({ ageMs, isStale, ...report }: HostRecord): dwcp.IShownRecord {
  return { report, ageMs, isStale };
}

export function recordFromWire({ report, ageMs, isStale }: dwcp.ShownRecord): HostRecord {
  return { ...reportFromWire(report ?? new dwcp.RecordReport()), ageMs, isStale };
}

function reportFromWire(wire: dwcp.RecordReport): HostReport {
  const shutdown = SHUTDOWN_STAGES.find((stage) => stage === wire.shutdown);
  const spaceShortage = (['low', 'full'] as const).find((level) => level === wire.spaceShortage);
  const vmProblems = wire.vmProblems
    .filter(({ vm }) => isGuestName(vm))
    .map(({ vm, cause }) => {
      return { vm, cause: VM_PROBLEM_CAUSES.find((known) => known === cause) ?? 'other' };
    });
  const watchdog = WATCHDOG_KINDS.find((kind) => kind === wire.watchdog);
  const settingOverrides = cleanAll(wire.settingOverrides);
  const fenceableHosts = wire.fenceableHosts
    .filter((host) => host === EVERY_HOST || isNodeId(host))
    .slice(0, REPORTED_FENCE_DEVICES_MAX);
  return {
    labels: cleanAll(wire.labels),
    processors: wire.processors,
    load: Number.isFinite(wire.load) ? wire.load : 0,
    memoryBytes: wire.memoryBytes,
    roomBytes: wire.roomBytes,
    guests: wire.guests,
    guestBytes: wire.guestBytes,
    versions: cleanAll(wire.versions),
    ...(Object.keys(settingOverrides).length > 0 && { settingOverrides }),
    ...(fenceableHosts.length > 0 && { fenceableHosts }),
    ...(watchdog && { watchdog }),
    ...(wire.guardProblem && { guardProblem: printable(wire.guardProblem) }),
    ...(shutdown && { shutdown }),
    ...(spaceShortage && { spaceShortage }),
    ...(wire.hasExpiringCredentials && { hasExpiringCredentials: true }),
    ...(vmProblems.length > 0 && { vmProblems }),
  };
}

function cleanAll(texts: Readonly<Record<string, string>>): Record<string, string> {
  return Object.fromEntries(
    Object.entries(texts).map(([key, text]) => [printable(key), printable(text)]),
  );
}
