/**
 * Encodes and decodes the messages that spread each host's signed resource report ("record"). All
 * validation of a peer's message happens here.
 */

import { dwcp } from '#wire';
import type { HostRecord, HostReport } from '../../ports/group/host-record.ts';
import { SHUTDOWN_STAGES } from '../../ports/shutdown.ts';
import type { RecordVersion } from '../../protocols/sync/record-table.ts';
import type { RecordMessage, TransmittedRecord } from '../../protocols/sync/record-types.ts';
import { BUCKETS_MAX, RECORDS_PER_MESSAGE_MAX } from '../../protocols/sync/records.ts';
import { isGuestName } from '../../util/input/name.ts';
import { isSafeCounter, tryDecode } from '../membership/wire.ts';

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
  if (digest) {
    const bucketChecksums = digest.sums ?? [];
    return isBucketCount(bucketChecksums.length) ? { type: 'digest', sums: bucketChecksums } : null;
  }
  if (versions) {
    const bucketCount = versions.bucketCount ?? 0;
    const decodedVersions = (versions.versions ?? []).map(versionFromWire);
    if (!isBucketCount(bucketCount)) return null;
    return {
      type: 'versions',
      bucketCount,
      buckets: versions.buckets ?? [],
      versions: decodedVersions,
    };
  }
  if (!records) return null;
  return {
    type: 'records',
    records: (records.records ?? [])
      .slice(0, RECORDS_PER_MESSAGE_MAX)
      .flatMap((each) => signedRecordFromWire(each) ?? []),
    wanted: (records.wanted ?? []).slice(0, RECORDS_PER_MESSAGE_MAX),
  };
}

function isBucketCount(count: number): boolean {
  return count >= 1 && count <= BUCKETS_MAX;
}

function versionFromWire({ host, version }: dwcp.IRecordVersion): RecordVersion {
  return { host: host ?? '', version: version ?? 0 };
}

/**
 * Decodes a host record, or returns null if it is invalid. The bytes are copied, because a subarray
 * would keep the whole network frame in memory as long as the record.
 */
function signedRecordFromWire(wire: dwcp.ISignedRecord): TransmittedRecord | null {
  const [body, proof] = [new Uint8Array(wire.body ?? []), new Uint8Array(wire.proof ?? [])];
  const record = { ...versionFromWire(wire), body, proof, ageMs: wire.ageMs ?? 0 };
  const fits = body.length + proof.length <= RECORD_BYTES_MAX;
  return fits && isSafeCounter(record.version) && isSafeCounter(record.ageMs * 1_000)
    ? record
    : null;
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

export function recordFromWire({ report, ageMs, isStale }: dwcp.IShownRecord): HostRecord {
  return { ...reportFromWire(report ?? {}), ageMs: ageMs ?? 0, isStale: isStale ?? false };
}

function reportFromWire(wire: dwcp.IRecordReport): HostReport {
  const load = wire.load ?? 0;
  const shutdown = SHUTDOWN_STAGES.find((stage) => stage === wire.shutdown);
  const [differentVms, keptCopies] = [
    validVmNames(wire.differentVms),
    validVmNames(wire.keptCopies),
  ];
  return {
    labels: replaceControlChars(wire.labels ?? {}),
    processors: wire.processors ?? 0,
    load: Number.isFinite(load) ? load : 0,
    memoryBytes: wire.memoryBytes ?? 0,
    roomBytes: wire.roomBytes ?? 0,
    guests: wire.guests ?? 0,
    guestBytes: wire.guestBytes ?? 0,
    versions: replaceControlChars(wire.versions ?? {}),
    ...(shutdown && { shutdown }),
    ...(wire.hasExpiringCredentials && { hasExpiringCredentials: true }),
    ...(differentVms.length > 0 && { differentVms }),
    ...(keptCopies.length > 0 && { keptCopies }),
  };
}

function validVmNames(names: readonly string[] | null | undefined): string[] {
  return (names ?? []).filter(isGuestName);
}

/** Replaces control characters, because another host's text is printed to terminals. */
function replaceControlChars(texts: Readonly<Record<string, string>>): Record<string, string> {
  const clean = (text: string): string => text.replace(/\p{Cc}/gu, '?');
  return Object.fromEntries(Object.entries(texts).map(([key, text]) => [clean(key), clean(text)]));
}
