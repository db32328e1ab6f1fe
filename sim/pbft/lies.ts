/**
 * Byzantine behaviours (lies) for the `byzantine` scenario. Each replaces a core's messages, and
 * can sign only with that member's key.
 */
import { dwcp } from '#wire';
import { NULL_BATCH } from '../../src/protocols/pbft/batch.ts';
import type {
  Certificate,
  MemberId,
  Message,
  StatementBody,
} from '../../src/protocols/pbft/types.ts';
import type { LabelledStream } from '../world/decisions.ts';
import { ownStatement, signedMessage } from './liars.ts';
import { sha256, simulatedSignature } from './signing.ts';

export interface Lie {
  /** The member runs two cores, as in the Twins test. Each talks to half of the other members. */
  readonly hasTwin: boolean;
  /** Returns the messages to send to `to` instead of `message`, and their delay. */
  readonly tell: (
    random: LabelledStream,
    self: MemberId,
    to: MemberId,
    message: Message,
  ) => OutgoingMessages;
}

export interface OutgoingMessages {
  readonly messages: readonly Message[];
  readonly delayUs: number;
}

const NULL_DIGEST = sha256(NULL_BATCH);
const sendUnchanged = (message: Message): OutgoingMessages => ({ messages: [message], delayUs: 0 });
const sendAll = (...messages: Message[]): OutgoingMessages => ({ messages, delayUs: 0 });
/** The number of repeated entries in a forged proof, which exceeds any simulated quorum. */
const FORGED_PROOF_ENTRIES = 7;
const nothing: OutgoingMessages = { messages: [], delayUs: 0 };
/**
 * Each hoarding member's first certificate per sequence number. The key is the member's random
 * stream, which identifies it for a whole run.
 */
const savedCertificates = new WeakMap<LabelledStream, Map<number, Certificate>>();

function changed(
  self: MemberId,
  message: Message,
  change: (body: StatementBody) => StatementBody | null,
): OutgoingMessages {
  const statement = ownStatement(self, message);
  const body = statement === null ? null : change(statement.body);
  return body === null
    ? sendUnchanged(message)
    : { messages: [signedMessage(self, body)], delayUs: 0 };
}

export const LIES: Readonly<Record<string, Lie>> = {
  twin: { hasTwin: true, tell: (_random, _self, _to, message) => sendUnchanged(message) },
  silent: { hasTwin: false, tell: () => nothing },
  selective: {
    hasTwin: false,
    tell: (_random, _self, to, message) => (to % 2 === 0 ? nothing : sendUnchanged(message)),
  },
  equivocating: {
    hasTwin: false,
    tell: (_random, self, to, message) =>
      to % 2 === 0
        ? sendUnchanged(message)
        : changed(self, message, (body) => {
            if (!('vote' in body) || body.type === 'checkpoint') return null;
            return { ...body, vote: { ...body.vote, digest: NULL_DIGEST } };
          }),
  },
  /** Follows each proposal with a conflicting one for the same sequence number. */
  fickle: {
    hasTwin: false,
    tell: (_random, self, _to, message) => {
      const body = ownStatement(self, message)?.body;
      if (body?.type !== 'prePrepare') return sendUnchanged(message);
      return sendAll(
        message,
        signedMessage(self, { ...body, vote: { ...body.vote, digest: NULL_DIGEST } }),
      );
    },
  },
  /** Delays each proposal by slightly less than the request time-out. */
  slow: {
    hasTwin: false,
    tell: (_random, self, _to, message) => {
      const isProposal = ownStatement(self, message)?.body.type === 'prePrepare';
      return { messages: [message], delayUs: isProposal ? 250_000 : 0 };
    },
  },
  /** Omits its prepared certificates and its stable checkpoint from each VIEW-CHANGE. */
  forgetful: {
    hasTwin: false,
    tell: (_random, self, _to, message) =>
      changed(self, message, (body) =>
        body.type === 'viewChange' ? { ...body, prepared: [], stable: null } : null,
      ),
  },
  impatient: {
    hasTwin: false,
    tell: (random, self, _to, message) => {
      if (!random.chance(200)) return sendUnchanged(message);
      const view = 2 + random.below(50);
      const spam = signedMessage(self, { type: 'viewChange', view, stable: null, prepared: [] });
      return { messages: [message, spam], delayUs: 0 };
    },
  },
  /**
   * Tries to count more than once: repeats its signature in a certificate, and sends a PREPARE for
   * its own proposal.
   */
  stuffing: {
    hasTwin: false,
    tell: (_random, self, to, message) => {
      const body = ownStatement(self, message)?.body;
      if (body?.type === 'prePrepare')
        return sendAll(signedMessage(self, { ...body, type: 'prepare' }), message);
      if (body?.type !== 'prepare' || to % 2 === 0) return sendUnchanged(message);
      const vote = { ...body.vote, digest: NULL_DIGEST };
      const { signature } = signedMessage(self, { type: 'commit', vote }).signed;
      const signatures = Array.from({ length: FORGED_PROOF_ENTRIES }, () => ({
        member: self,
        signature,
      }));
      return sendAll(message, {
        type: 'committed',
        certificate: { vote, signatures },
        batch: NULL_BATCH,
      });
    },
  },
  /**
   * Announces the next view on its own. Its NEW-VIEW has no proof, or only copies of its own
   * VIEW-CHANGE.
   */
  usurping: {
    hasTwin: false,
    tell: (random, self, _to, message) => {
      if (message.type !== 'status' || !random.chance(300)) return sendUnchanged(message);
      const view = message.view + 1;
      const { signed } = signedMessage(self, {
        type: 'viewChange',
        view,
        stable: null,
        prepared: [],
      });
      const viewChanges = Array.from(
        { length: FORGED_PROOF_ENTRIES * random.below(2) },
        () => signed,
      );
      const vote = { view, sequence: message.executed + 1, digest: NULL_DIGEST };
      return sendAll(
        message,
        signedMessage(self, { type: 'newView', view, viewChanges }),
        signedMessage(self, { type: 'prePrepare', vote }),
      );
    },
  },
  /** Claims to be in a later view than it really is. */
  boasting: {
    hasTwin: false,
    tell: (random, _self, _to, message) =>
      sendUnchanged(
        message.type === 'status'
          ? { ...message, view: message.view + 1 + random.below(4), active: true }
          : message,
      ),
  },
  /**
   * Withholds its votes, so that some certificates exist only at this member. Its VIEW-CHANGE
   * reveals a certificate only after a newer one has superseded it.
   */
  hoarding: {
    hasTwin: false,
    tell: (random, self, _to, message) => {
      const type = ownStatement(self, message)?.body.type;
      if (type === 'prepare' || type === 'commit') return nothing;
      return changed(self, message, (body) => {
        if (body.type !== 'viewChange') return null;
        const hoard = savedCertificates.get(random) ?? new Map<number, Certificate>();
        savedCertificates.set(random, hoard);
        const prepared = body.prepared.flatMap((newest) => {
          const oldest = hoard.get(newest.vote.sequence) ?? newest;
          hoard.set(newest.vote.sequence, oldest);
          return oldest.vote.view < newest.vote.view ? oldest : [];
        });
        return { ...body, prepared };
      });
    },
  },
  /** Corrupts state transfer chunks, so that they do not match the checkpoint. */
  poisoning: {
    hasTwin: false,
    tell: (_random, _self, _to, message) =>
      sendUnchanged(
        message.type === 'chunk'
          ? { ...message, bytes: message.bytes.map((byte) => byte ^ 1) }
          : message,
      ),
  },
  /** Changes one random field of a statement, and signs the result. */
  mutating: {
    hasTwin: false,
    tell: (random, self, _to, message) => {
      if (
        ownStatement(self, message) === null ||
        message.type !== 'statement' ||
        !random.chance(1_000)
      ) {
        return sendUnchanged(message);
      }
      const wire: dwcp.IPbftStatement = dwcp.PbftStatement.decode(message.signed.statement);
      mutate(random, wire as Record<string, unknown>);
      wire.member = self;
      const statement = dwcp.PbftStatement.encode(wire).finish();
      const signature = simulatedSignature(self, statement);
      return { messages: [{ ...message, signed: { statement, signature } }], delayUs: 0 };
    },
  },
};

function mutate(random: LabelledStream, fields: Record<string, unknown>): void {
  const names = Object.keys(fields);
  const name = names[random.below(Math.max(1, names.length))];
  const value = name === undefined ? undefined : fields[name];
  if (name === undefined) return;
  if (typeof value === 'number')
    fields[name] = Math.max(0, value + (random.below(2) === 0 ? 1 : -1));
  else if (typeof value === 'string') fields[name] = sha256(new TextEncoder().encode(value));
  else if (value instanceof Uint8Array) fields[name] = value.map((byte) => byte ^ 1);
  else if (Array.isArray(value)) fields[name] = value.slice(1);
  else if (typeof value === 'object' && value !== null) {
    mutate(random, value as Record<string, unknown>);
  }
}
