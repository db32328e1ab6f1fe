/** Addresses and encodes migration messages. `wire-decode.ts` decodes them. */

import { dwcp } from '#wire';
import type { MigrationWarnings } from '../../ports/warnings.ts';
import { HONOURED_FOR_0_3_0, PREPARE_REPLY_FOR_0_3_0 } from '../../protocols/compat/migration.ts';
import type {
  MigrationMessage,
  MigrationParameters,
  VerifyMode,
} from '../../protocols/migration/types.ts';
import { unreachable } from '../../util/assert.ts';
import type { Outcome } from '../../util/errors.ts';
import { DIGEST_ABILITIES, encodeDigests } from './digest-wire.ts';

export const VERIFY_TO_WIRE: Readonly<Record<VerifyMode, dwcp.VerifyMode>> = {
  after: dwcp.VerifyMode.VERIFY_AFTER,
  strict: dwcp.VerifyMode.VERIFY_STRICT,
  off: dwcp.VerifyMode.VERIFY_OFF,
};

export function sessionPath(migrationId: string): string {
  return `migration/${migrationId}`;
}

/** The migration an envelope is about, or null when it is about none. */
export function migrationIdOf(envelope: dwcp.IEnvelope): string | null {
  const match = /^migration\/([A-Za-z0-9._-]{1,64})$/.exec(envelope.to ?? '');
  return match?.[1] ?? null;
}

export function encodeMessage(migrationId: string, message: MigrationMessage): dwcp.IEnvelope {
  const path = sessionPath(migrationId);
  const traceId = new TextEncoder().encode(migrationId);
  return { from: path, to: path, traceId, ...encodePayload(migrationId, message) };
}

/** Adds the destination's warnings to those of its messages that carry them. */
export function attachWarningsToReply(
  envelope: dwcp.IEnvelope,
  migrationWarnings: MigrationWarnings | null,
): void {
  const message = envelope.prepareReply ?? envelope.started ?? envelope.resumed;
  const isAccepted = envelope.prepareReply && !envelope.prepareReply.errorCode;
  if (!message || (migrationWarnings === null && !isAccepted)) return;
  const { warnings = [], notes = [] } = migrationWarnings ?? {};
  message.remarks = {
    warnings: [...warnings],
    notes: [...notes],
    honoured: [...HONOURED_FOR_0_3_0],
  };
}

function encodePayload(migrationId: string, message: MigrationMessage): dwcp.IEnvelope {
  switch (message.type) {
    case 'prepareRequest': {
      return { prepareRequest: encodeParameters(message.parameters) };
    }
    case 'prepareReply': {
      const { outcome } = message;
      if (!outcome.ok) return { prepareReply: { migrationId, ...errorFields(outcome) } };
      const endpointJson = JSON.stringify(outcome.value);
      return {
        prepareReply: {
          migrationId,
          endpointJson,
          ...DIGEST_ABILITIES,
          readsRamBack: true,
          ...PREPARE_REPLY_FOR_0_3_0,
        },
      };
    }
    case 'recheck':
      return { recheck: { migrationId, serial: message.serial } };
    case 'rechecked':
      return {
        rechecked: { migrationId, serial: message.serial, ...errorFields(message.outcome) },
      };
    case 'roundDone':
      return {
        roundDone: {
          migrationId,
          round: message.round,
          sentPages: message.sentPages,
          remainingBytes: message.remainingBytes,
          heldDowntimeMs: message.heldDowntimeMs ?? null,
        },
      };
    case 'earlyDigests': {
      const { serial, firstPage, digests } = message;
      return {
        earlyDigests: { serial, block: { migrationId, firstPage, ...encodeDigests(digests) } },
      };
    }
    case 'earlyResult': {
      const { serial, firstPage, outcome } = message;
      const result = outcome.ok ? { different: outcome.value } : errorFields(outcome);
      return { earlyResult: { migrationId, serial, firstPage, ...result } };
    }
    case 'copied':
      return { copied: { migrationId } };
    case 'starting':
      return { starting: { migrationId } };
    case 'started':
      return { started: { migrationId } };
    case 'reattach':
      return { reattach: { migrationId } };
    case 'reattachAfterRestart':
      return { regain: { migrationId } };
    case 'heldRequest': {
      const { firstPage, pageCount, key } = message;
      return { heldRequest: { migrationId, firstPage, pageCount, key } };
    }
    case 'heldPages':
      return {
        heldPages: { migrationId, firstPage: message.firstPage, hashes: message.hashes },
      };
    case 'loaded':
      return { loaded: { migrationId } };
    case 'fenced':
      return {
        fenced: {
          migrationId,
          epoch: message.epoch,
          postcopy: message.postcopy,
          held: message.staysPaused ?? false,
        },
      };
    case 'resumed':
      return { resumed: { migrationId, whole: message.isWhole } };
    case 'resumedQuery':
      return { resumedQuery: { migrationId, ...(message.postcopy && { postcopy: true }) } };
    case 'abort':
      return { abort: { migrationId, errorCode: message.errorCode, reason: message.reason } };
    case 'digestBlock': {
      const { firstPage, digests, last } = message;
      return {
        digestBlock: { migrationId, firstPage, ...encodeDigests(digests), last, keepsCopy: true },
      };
    }
    case 'verifyResult':
      return {
        verifyResult: {
          migrationId,
          comparedPages: message.comparedPages,
          differentPages: message.differentPages,
          firstDifferent: [...message.firstDifferent],
        },
      };
    case 'migrationFailed': {
      const { code, message: text, hint } = message.error;
      return { migrationFailed: { migrationId, errorCode: code, message: text, hint: hint ?? '' } };
    }
    default:
      return unreachable(message);
  }
}

function errorFields(outcome: Outcome<unknown>): Readonly<Record<string, string>> {
  if (outcome.ok) return {};
  const { code, message, hint } = outcome.error;
  return { errorCode: code, errorMessage: message, errorHint: hint ?? '' };
}

export function encodeParameters(parameters: MigrationParameters): dwcp.IPrepareRequest {
  const { verify, machine, disks = [], ...scalarFields } = parameters;
  const convertedFields = {
    machine: { ...machine },
    disks: [...disks],
    verify: VERIFY_TO_WIRE[verify],
  };
  return { ...scalarFields, ...convertedFields };
}
