/**
 * Decodes migration messages. Every message from a peer is validated here once; an invalid message
 * is `ERR_DWCP_PROTOCOL`.
 */

import { z } from 'zod';
import { dwcp } from '#wire';
import { GUEST_KINDS } from '../../ports/guest-kinds.ts';
import { DIGEST_KEY_BYTES, PAGE_HASH_BYTES } from '../../ports/memory.ts';
import { DISKS_MAX } from '../../ports/vmm/disk-parameters.ts';
import { endpointSchema } from '../../ports/vmm/endpoint.ts';
import {
  JSON_FIELD_BYTES_MAX,
  type MigrationMessage,
  type MigrationParameters,
  PAGES_PER_HASH_REQUEST,
  RESUME_GRACE_MS_MAX,
} from '../../protocols/migration/types.ts';
import {
  DwcpError,
  type ErrorCode,
  failed,
  type Outcome,
  outcomeOf,
  succeeded,
} from '../../util/errors.ts';
import { describeInvalid } from '../../util/input/invalid.ts';
import { isJsonObject, readJson } from '../../util/input/json.ts';
import { described, guestName } from '../../util/input/schemas.ts';
import { describeIssue, mainIssueOf, PARSE_OPTIONS } from '../../util/input/validate.ts';
import { PAGE_BYTES } from '../../util/pages.ts';
import { decodeDigests } from './digest-wire.ts';
import { VERIFY_MODES } from './wire.ts';
import { parseLaunch } from './wire-launch.ts';

const MACHINE_PROPERTIES_MAX = 256;
const LISTED_MISMATCH_PAGES_MAX = 64;
const DIGEST_KEY_PATTERN = new RegExp(`^(?:[0-9a-f]{${2 * DIGEST_KEY_BYTES}})?$`);

const wholeNumber = z.int().min(0).default(0);

const diskSchema = z.object({
  name: z.string().regex(/^[A-Za-z0-9_][A-Za-z0-9._-]{0,63}$/),
  format: z.string().regex(/^[a-z0-9]{1,16}$/),
  sizeBytes: z.int().positive(),
  usedBytes: wholeNumber,
});

const parametersSchema = z.object({
  guestName,
  guestKind: z.enum(GUEST_KINDS),
  transferId: wholeNumber,
  epoch: wholeNumber,
  memoryBytes: z.int().refine((bytes) => bytes > 0 && bytes % PAGE_BYTES === 0),
  pageBytes: z.literal(PAGE_BYTES),
  machine: z
    .record(z.string(), z.string())
    .refine((machine) => Object.keys(machine).length <= MACHINE_PROPERTIES_MAX)
    .default({}),
  maxDowntimeMs: wholeNumber,
  // Capped, so that an unreachable source ties up this host's memory for at most an hour.
  resumeGraceMs: wholeNumber.transform((ms) => Math.min(RESUME_GRACE_MS_MAX, ms)),
  verify: wholeNumber.transform((value) => VERIFY_MODES[value]).pipe(z.enum(VERIFY_MODES)),
  allowPostcopy: z.boolean().default(false),
  digestKey: described('a key in hex', z.string().regex(DIGEST_KEY_PATTERN), {
    isSecret: true,
  }).optional(),
  disks: z
    .array(diskSchema)
    .max(DISKS_MAX)
    .refine((disks) => new Set(disks.map(({ name }) => name)).size === disks.length)
    .default([]),
  isHeld: z.boolean().nullish(),
  cutoverAt: wholeNumber.nullable(),
});

/**
 * Decodes and validates a migration message from a peer. The result is null if the envelope holds
 * none of the messages that the migration's state machines handle.
 */
export function decodeMessage(
  migrationId: string,
  envelope: dwcp.Envelope,
): Outcome<MigrationMessage | null> {
  return outcomeOf(() => decode(migrationId, envelope));
}

function decode(migrationId: string, envelope: dwcp.Envelope): MigrationMessage | null {
  if (envelope.prepareRequest) {
    return {
      type: 'prepareRequest',
      parameters: decodeParameters(migrationId, envelope.prepareRequest),
    };
  }
  if (envelope.prepareReply) return decodePrepareReply(envelope.prepareReply);
  if (envelope.roundDone) {
    const { round, sentPages, remainingBytes, heldDowntimeMs } = envelope.roundDone;
    return {
      type: 'roundDone',
      round: requireWholeNumber(round, 'round'),
      sentPages: requireWholeNumber(sentPages, 'sentPages'),
      remainingBytes: requireWholeNumber(remainingBytes, 'remainingBytes'),
      ...(heldDowntimeMs === null
        ? {}
        : { heldDowntimeMs: requireWholeNumber(heldDowntimeMs, 'downtime') }),
    };
  }
  if (envelope.recheck) return { type: 'recheck', serial: envelope.recheck.serial };
  if (envelope.rechecked) return decodeRecheckReply(envelope.rechecked);
  if (envelope.earlyDigests) {
    const { firstPage, digests } = decodeDigestBlock(
      envelope.earlyDigests.block ?? new dwcp.DigestBlock(),
    );
    return { type: 'earlyDigests', serial: envelope.earlyDigests.serial, firstPage, digests };
  }
  if (envelope.earlyResult) return decodeEarlyResult(envelope.earlyResult);
  if (envelope.copied) return { type: 'copied' };
  if (envelope.starting) return { type: 'starting' };
  if (envelope.started) return { type: 'started' };
  if (envelope.reattach) return { type: 'reattach' };
  if (envelope.regain) return { type: 'reattachAfterRestart' };
  if (envelope.heldRequest) return decodePageHashRequest(envelope.heldRequest);
  if (envelope.heldPages) return decodeReceivedPageHashes(envelope.heldPages);
  if (envelope.loaded) return { type: 'loaded' };
  if (envelope.fenced) {
    const { epoch, postcopy, held } = envelope.fenced;
    return {
      type: 'fenced',
      epoch: requireWholeNumber(epoch, 'epoch'),
      postcopy,
      ...(held ? { staysPaused: true } : {}),
    };
  }
  if (envelope.resumed) return { type: 'resumed', isWhole: envelope.resumed.whole };
  if (envelope.resumedQuery) return { type: 'resumedQuery' };
  if (envelope.abort) {
    const { errorCode, reason } = envelope.abort;
    return { type: 'abort', errorCode, reason };
  }
  if (envelope.digestBlock) return decodeDigestBlock(envelope.digestBlock);
  if (envelope.verifyResult) {
    const { comparedPages, differentPages, firstDifferent } = envelope.verifyResult;
    return {
      type: 'verifyResult',
      comparedPages: requireWholeNumber(comparedPages, 'comparedPages'),
      differentPages: requireWholeNumber(differentPages, 'differentPages'),
      firstDifferent: firstDifferent
        .slice(0, LISTED_MISMATCH_PAGES_MAX)
        .map((page) => requireWholeNumber(page, 'firstDifferent')),
    };
  }
  if (envelope.migrationFailed) {
    const { errorCode, message, hint } = envelope.migrationFailed;
    return { type: 'migrationFailed', error: decodePeerError(errorCode, message, hint) };
  }
  return null;
}

function decodeRecheckReply(wire: dwcp.Rechecked): MigrationMessage {
  const { serial, errorCode: code, errorMessage, errorHint } = wire;
  const outcome = code
    ? failed(decodePeerError(code, errorMessage, errorHint))
    : succeeded(undefined);
  return { type: 'rechecked', serial, outcome };
}

function decodePageHashRequest({ firstPage, pageCount, key }: dwcp.HeldRequest): MigrationMessage {
  return {
    type: 'heldRequest',
    firstPage: requireWholeNumber(firstPage, 'firstPage'),
    pageCount: requireWholeNumber(pageCount, 'pageCount'),
    key,
  };
}

function decodeReceivedPageHashes(held: dwcp.HeldPages): MigrationMessage {
  const { hashes } = held;
  requireValidMessage(
    hashes.length <= PAGES_PER_HASH_REQUEST * PAGE_HASH_BYTES,
    `${hashes.length} bytes of hashes`,
  );
  return { type: 'heldPages', firstPage: requireWholeNumber(held.firstPage, 'firstPage'), hashes };
}

export function decodeParameters(
  migrationId: string,
  request: dwcp.IPrepareRequest,
): MigrationParameters {
  const parameters = decodeParametersWithoutLaunch(migrationId, request);
  const launch = readJsonField(request.launchJson ?? '{}', 'launchJson');
  return { ...parameters, launch: parseLaunch(parameters.guestKind, launch, parameters.disks) };
}

/** `request` comes from a peer, or from a stored record, which may lack the fields of later releases. */
export function decodeParametersWithoutLaunch(
  migrationId: string,
  request: unknown,
): Omit<MigrationParameters, 'launch'> {
  const parsed = parametersSchema.safeParse(request, PARSE_OPTIONS);
  if (!parsed.success) {
    const issue = mainIssueOf(parsed.error);
    throw invalidMessageError(describeIssue(issue.path.join('.'), issue, request));
  }
  const { digestKey, disks, isHeld, cutoverAt, ...parameters } = parsed.data;
  return {
    migrationId,
    ...parameters,
    ...(digestKey && { digestKey }),
    ...(disks.length > 0 && { disks }),
    ...(isHeld && { isHeld }),
    ...(cutoverAt && { cutoverAt }),
  };
}

function decodePrepareReply(reply: dwcp.PrepareReply): MigrationMessage {
  if (reply.errorCode) {
    const error = decodePeerError(reply.errorCode, reply.errorMessage, reply.errorHint);
    return { type: 'prepareReply', outcome: failed(error) };
  }
  const endpoint = endpointSchema.parse(
    readJsonField(reply.endpointJson, 'endpointJson'),
    PARSE_OPTIONS,
  );
  return { type: 'prepareReply', outcome: succeeded(endpoint) };
}

function decodeEarlyResult(wire: dwcp.EarlyResult): MigrationMessage {
  const { serial, firstPage, different, errorCode: code, errorMessage, errorHint } = wire;
  return {
    type: 'earlyResult',
    serial,
    firstPage: requireWholeNumber(firstPage, 'firstPage'),
    outcome: code ? failed(decodePeerError(code, errorMessage, errorHint)) : succeeded(different),
  };
}

function decodeDigestBlock(block: dwcp.DigestBlock): MigrationMessage & { type: 'digestBlock' } {
  const digests = decodeDigests(block);
  if (typeof digests === 'string') requireValidMessage(false, digests);
  return {
    type: 'digestBlock',
    firstPage: requireWholeNumber(block.firstPage, 'firstPage'),
    digests,
    last: block.last,
  };
}

function decodePeerError(code: string, message: string, hint: string): DwcpError {
  const isCode = /^ERR_DWCP_[A-Z_]{1,40}$/.test(code);
  return new DwcpError(
    isCode ? (code as ErrorCode) : 'ERR_DWCP_PROTOCOL',
    message.slice(0, 2000),
    hint ? { hint: hint.slice(0, 2000) } : {},
  );
}

function readJsonField(text: string, name: string): object {
  const value = text.length <= JSON_FIELD_BYTES_MAX ? readJson(text) : null;
  if (isJsonObject(value)) return value;
  throw invalidMessageError(describeInvalid(name, text));
}

function requireWholeNumber(number: number, name: string): number {
  requireValidMessage(Number.isSafeInteger(number) && number >= 0, `${name} ${number}`);
  return number;
}

function requireValidMessage(condition: boolean, what: string): asserts condition {
  if (!condition) throw invalidMessageError(what);
}

function invalidMessageError(what: string): DwcpError {
  return new DwcpError('ERR_DWCP_PROTOCOL', `the peer sent an invalid migration message: ${what}`, {
    hint: 'Check that both hosts run compatible releases of dwcp.',
  });
}
