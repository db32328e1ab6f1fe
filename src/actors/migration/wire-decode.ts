/**
 * Decodes migration messages. Every message from a peer is validated here once; an invalid message
 * is `ERR_DWCP_PROTOCOL`.
 */

import type { dwcp } from '#wire';
import { GUEST_KINDS } from '../../ports/guest-kinds.ts';
import type { DiskDescription, IncomingEndpoint } from '../../ports/hypervisor.ts';
import { DIGEST_KEY_BYTES, PAGE_HASH_BYTES } from '../../ports/memory.ts';
import { mayDifferFalsely } from '../../protocols/compat/migration.ts';
import { DISKS_MAX } from '../../protocols/migration/page-space.ts';
import {
  JSON_FIELD_BYTES_MAX,
  type MigrationMessage,
  type MigrationParameters,
  PAGES_PER_HASH_REQUEST,
  RESUME_GRACE_MS_MAX,
} from '../../protocols/migration/types.ts';
import { DwcpError, type ErrorCode, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { guestName as guestNameForm } from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import { PAGE_BYTES } from '../../util/pages.ts';
import { decodeDigests, hasDigestAbilities } from './digest-wire.ts';
import { VERIFY_TO_WIRE } from './wire.ts';

const MACHINE_PROPERTIES_MAX = 256;
const LISTED_MISMATCH_PAGES_MAX = 64;

/**
 * Decodes and validates a migration message from a peer. The result is null if the envelope holds
 * none of the messages that the migration's state machines handle.
 */
export function decodeMessage(
  migrationId: string,
  envelope: dwcp.IEnvelope,
): Outcome<MigrationMessage | null> {
  try {
    return succeeded(decode(migrationId, envelope));
  } catch (error) {
    if (error instanceof DwcpError) return failed(error);
    throw error;
  }
}

function decode(migrationId: string, envelope: dwcp.IEnvelope): MigrationMessage | null {
  if (envelope.prepareRequest) {
    return {
      type: 'prepareRequest',
      parameters: decodeParameters(migrationId, envelope.prepareRequest),
    };
  }
  if (envelope.prepareReply) return decodePrepareReply(envelope.prepareReply);
  if (envelope.roundDone) {
    const { round, sentPages, remainingBytes, heldDowntimeMs = null } = envelope.roundDone;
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
  if (envelope.recheck) return { type: 'recheck', serial: envelope.recheck.serial ?? 0 };
  if (envelope.rechecked) return decodeRecheckReply(envelope.rechecked);
  if (envelope.earlyDigests) {
    const { firstPage, digests } = decodeDigestBlock(envelope.earlyDigests.block ?? {});
    return { type: 'earlyDigests', serial: envelope.earlyDigests.serial ?? 0, firstPage, digests };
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
      postcopy: postcopy ?? false,
      ...(held ? { staysPaused: true } : {}),
    };
  }
  if (envelope.resumed) return { type: 'resumed', isWhole: envelope.resumed.whole ?? false };
  if (envelope.resumedQuery) return { type: 'resumedQuery' };
  if (envelope.abort) {
    const { errorCode, reason } = envelope.abort;
    return { type: 'abort', errorCode: errorCode ?? '', reason: reason ?? '' };
  }
  if (envelope.digestBlock) return decodeDigestBlock(envelope.digestBlock);
  if (envelope.verifyResult) {
    const { comparedPages, differentPages, firstDifferent } = envelope.verifyResult;
    return {
      type: 'verifyResult',
      comparedPages: requireWholeNumber(comparedPages, 'comparedPages'),
      differentPages: requireWholeNumber(differentPages, 'differentPages'),
      firstDifferent: (firstDifferent ?? [])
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

function decodeRecheckReply(wire: dwcp.IRechecked): MigrationMessage {
  const { serial, errorCode: code, errorMessage, errorHint } = wire;
  const outcome = code
    ? failed(decodePeerError(code, errorMessage, errorHint))
    : succeeded(undefined);
  return { type: 'rechecked', serial: serial ?? 0, outcome };
}

function decodePageHashRequest({ firstPage, pageCount, key }: dwcp.IHeldRequest): MigrationMessage {
  return {
    type: 'heldRequest',
    firstPage: requireWholeNumber(firstPage, 'firstPage'),
    pageCount: requireWholeNumber(pageCount, 'pageCount'),
    key: key ?? new Uint8Array(),
  };
}

function decodeReceivedPageHashes(held: dwcp.IHeldPages): MigrationMessage {
  const hashes = held.hashes ?? new Uint8Array();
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
  const { guestName, pageBytes, launchJson } = request;
  const guestKind = GUEST_KINDS.find((kind) => kind === request.guestKind);
  const machine = request.machine ?? {};
  requireValidMessage(guestKind !== undefined, `guest kind "${request.guestKind}"`);
  requireValidMessage(pageBytes === PAGE_BYTES, `page size ${pageBytes}`);
  requireValidMessage(
    Object.keys(machine).length <= MACHINE_PROPERTIES_MAX,
    'too many machine keys',
  );
  const memoryBytes = requireWholeNumber(request.memoryBytes, 'memoryBytes');
  requireValidMessage(
    memoryBytes > 0 && memoryBytes % PAGE_BYTES === 0,
    `memory of ${memoryBytes} bytes`,
  );
  json(launchJson ?? '{}');
  const verify = (['after', 'strict', 'off'] as const).find(
    (mode) => VERIFY_TO_WIRE[mode] === (request.verify ?? VERIFY_TO_WIRE.after),
  );
  requireValidMessage(verify !== undefined, `verify mode ${request.verify}`);
  return {
    migrationId,
    guestName: validateInput(
      guestNameForm,
      'the VM name that the peer sent',
      guestName,
      'ERR_DWCP_PROTOCOL',
    ),
    guestKind,
    transferId: requireWholeNumber(request.transferId, 'transferId'),
    epoch: requireWholeNumber(request.epoch, 'epoch'),
    memoryBytes,
    pageBytes: PAGE_BYTES,
    machine,
    launchJson: launchJson ?? '{}',
    maxDowntimeMs: requireWholeNumber(request.maxDowntimeMs, 'maxDowntimeMs'),
    resumeGraceMs: decodeResumeGraceMs(request.resumeGraceMs),
    verify,
    allowPostcopy: request.allowPostcopy ?? false,
    ...(request.digestKey ? { digestKey: decodeDigestKey(request.digestKey) } : {}),
    ...(request.disks?.length ? { disks: decodeDisks(request.disks) } : {}),
    ...(request.isHeld ? { isHeld: true } : {}),
    ...(request.cutoverAt ? { cutoverAt: requireWholeNumber(request.cutoverAt, 'cutoverAt') } : {}),
  };
}

function decodeDigestKey(hex: string): string {
  requireValidMessage(
    hex.length === 2 * DIGEST_KEY_BYTES && /^[0-9a-f]+$/.test(hex),
    'a bad key for memory checksums',
  );
  return hex;
}

function decodeDisks(disks: readonly dwcp.IMovedDisk[]): readonly DiskDescription[] {
  requireValidMessage(disks.length <= DISKS_MAX, `${disks.length} disks`);
  const names = new Set(disks.map(({ name }) => name));
  requireValidMessage(names.size === disks.length, 'two disks with the same name');
  return disks.map((disk) => {
    const { name = '', format = '' } = disk;
    requireValidMessage(
      /^[A-Za-z0-9_][A-Za-z0-9._-]{0,63}$/.test(name ?? ''),
      `disk name "${name}"`,
    );
    requireValidMessage(/^[a-z0-9]{1,16}$/.test(format ?? ''), `disk format "${format}"`);
    const sizeBytes = requireWholeNumber(disk.sizeBytes, 'sizeBytes');
    requireValidMessage(sizeBytes > 0, `a disk of ${sizeBytes} bytes`);
    const usedBytes = requireWholeNumber(disk.usedBytes, 'usedBytes');
    return { name: name ?? '', format: format ?? '', sizeBytes, usedBytes };
  });
}

function decodePrepareReply(reply: dwcp.IPrepareReply): MigrationMessage {
  if (reply.errorCode) {
    const error = decodePeerError(reply.errorCode, reply.errorMessage, reply.errorHint);
    return { type: 'prepareReply', outcome: failed(error) };
  }
  const endpoint = json(reply.endpointJson ?? '{}') as IncomingEndpoint;
  return {
    type: 'prepareReply',
    outcome: succeeded(endpoint),
    ...(!hasDigestAbilities(reply) && { lacksDigestAbilities: true }),
    ...(!reply.readsRamBack && { lacksReadBack: true }),
  };
}

function decodeEarlyResult(wire: dwcp.IEarlyResult): MigrationMessage {
  const { serial, firstPage, different, errorCode: code, errorMessage, errorHint } = wire;
  return {
    type: 'earlyResult',
    serial: serial ?? 0,
    firstPage: requireWholeNumber(firstPage, 'firstPage'),
    outcome: code
      ? failed(decodePeerError(code, errorMessage, errorHint))
      : succeeded(different ?? new Uint8Array()),
  };
}

function decodeDigestBlock(block: dwcp.IDigestBlock): MigrationMessage & { type: 'digestBlock' } {
  const digests = decodeDigests(block);
  if (typeof digests === 'string') requireValidMessage(false, digests);
  return {
    type: 'digestBlock',
    firstPage: requireWholeNumber(block.firstPage, 'firstPage'),
    digests,
    last: block.last ?? false,
    ...(mayDifferFalsely(block) && { mayDifferFalsely: true }),
  };
}

function decodePeerError(
  code: string | null | undefined,
  message: string | null | undefined,
  hint: string | null | undefined,
): DwcpError {
  const isCode = /^ERR_DWCP_[A-Z_]{1,40}$/.test(code ?? '');
  return new DwcpError(
    isCode ? (code as ErrorCode) : 'ERR_DWCP_PROTOCOL',
    (message ?? '').slice(0, 2000),
    hint ? { hint: hint.slice(0, 2000) } : {},
  );
}

function json(text: string): Readonly<Record<string, unknown>> {
  requireValidMessage(text.length <= JSON_FIELD_BYTES_MAX, 'a JSON field over 64 KiB');
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch {
    value = null;
  }
  requireValidMessage(
    typeof value === 'object' && value !== null && !Array.isArray(value),
    'a bad JSON field',
  );
  return value as Readonly<Record<string, unknown>>;
}

/**
 * Validates how long the source asks us to wait for a broken link, and caps it, so that an
 * unreachable source ties up this host's memory for at most an hour.
 */
function decodeResumeGraceMs(value: number | null | undefined): number {
  return Math.min(RESUME_GRACE_MS_MAX, requireWholeNumber(value, 'resumeGraceMs'));
}

function requireWholeNumber(value: number | null | undefined, name: string): number {
  const number = value ?? 0;
  requireValidMessage(Number.isSafeInteger(number) && number >= 0, `${name} ${number}`);
  return number;
}

function requireValidMessage(condition: boolean, what: string): asserts condition {
  if (!condition)
    throw new DwcpError(
      'ERR_DWCP_PROTOCOL',
      `the peer sent an invalid migration message: ${what}`,
      { hint: 'Check that both hosts run compatible releases of dwcp.' },
    );
}
