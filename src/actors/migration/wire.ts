/** Addresses and encodes migration messages. `wire-decode.ts` decodes them. */

import type { dwcp } from '#wire';
import type { MigrationWarnings } from '../../ports/warnings.ts';
import {
  DIGEST_BLOCK_FOR_0_4_0,
  PREPARE_REPLY_FOR_0_4_0,
} from '../../protocols/compat/migration.ts';
import type { MigrationMessage, MigrationParameters } from '../../protocols/migration/types.ts';
import { unreachable } from '../../util/assert.ts';
import type { Outcome } from '../../util/errors.ts';
import { encodeDigests } from './digest-wire.ts';

/** In the order of the values of `dwcp.VerifyMode`. */
export const VERIFY_MODES = ['after', 'strict', 'off'] as const;

export function sessionPath(migrationId: string): string {
  return `migration/${migrationId}`;
}

/** The migration an envelope is about, or null when it is about none. */
export function migrationIdOf(envelope: dwcp.Envelope): string | null {
  const match = /^migration\/([A-Za-z0-9._-]{1,64})$/.exec(envelope.to);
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
  if (message && migrationWarnings !== null) message.remarks = migrationWarnings;
}

function encodePayload(migrationId: string, message: MigrationMessage): dwcp.IEnvelope {
  switch (message.type) {
    case 'prepareRequest':
      return { prepareRequest: encodeParameters(message.parameters) };
    case 'prepareReply': {
      const { outcome } = message;
      if (!outcome.ok) return { prepareReply: { migrationId, ...errorFields(outcome) } };
      const endpointJson = JSON.stringify(outcome.value);
      return {
        prepareReply: {
          migrationId,
          endpointJson,
          ...PREPARE_REPLY_FOR_0_4_0,
        },
      };
    }
    // These messages have the same fields on the wire.
    case 'recheck':
    case 'roundDone':
    case 'copied':
    case 'starting':
    case 'started':
    case 'reattach':
    case 'heldRequest':
    case 'heldPages':
    case 'loaded':
    case 'resumedQuery':
    case 'abort':
    case 'verifyResult':
      return { [message.type]: { migrationId, ...message } };
    case 'rechecked':
      return {
        rechecked: { migrationId, serial: message.serial, ...errorFields(message.outcome) },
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
    case 'reattachAfterRestart':
      return { regain: { migrationId } };
    case 'fenced':
      return { fenced: { migrationId, ...message, held: message.staysPaused } };
    case 'resumed':
      return { resumed: { migrationId, whole: message.isWhole } };
    case 'digestBlock': {
      const { firstPage, digests, last } = message;
      return {
        digestBlock: {
          migrationId,
          firstPage,
          ...encodeDigests(digests),
          last,
          ...DIGEST_BLOCK_FOR_0_4_0,
        },
      };
    }
    case 'migrationFailed': {
      const { code, message: text, hint } = message.error;
      return { migrationFailed: { migrationId, errorCode: code, message: text, hint } };
    }
    default:
      return unreachable(message);
  }
}

function errorFields(outcome: Outcome<unknown>): dwcp.IRechecked {
  if (outcome.ok) return {};
  const { code, message, hint } = outcome.error;
  return { errorCode: code, errorMessage: message, errorHint: hint };
}

export function encodeParameters({
  launch,
  ...parameters
}: MigrationParameters): dwcp.IPrepareRequest {
  const launchJson = JSON.stringify(launch);
  return { disks: [], ...parameters, launchJson, verify: VERIFY_MODES.indexOf(parameters.verify) };
}
