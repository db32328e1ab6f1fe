/** The lies with which members replace their cores' messages. A liar has only its own key. */
import { dwcp } from '#wire';
import { NULL_BATCH } from '../../src/protocols/pbft/batch.ts';
import type { Body, Certificate, MemberId, Message } from '../../src/protocols/pbft/types.ts';
import type { LabelledStream } from '../world/decisions.ts';
import { ownStatement, said } from './liars.ts';
import { sha256, simulatedSignature } from './signing.ts';

export interface Lie {
  /** Each of its two cores talks to a half of the others. */
  readonly hasTwin: boolean;
  /** The messages that go to `to`, and their delay. */
  readonly tell: (random: LabelledStream, self: MemberId, to: MemberId, message: Message) => Told;
}

export interface Told {
  readonly messages: readonly Message[];
  readonly delayUs: number;
}

const NULL_DIGEST = sha256(NULL_BATCH);
const asIs = (message: Message): Told => ({ messages: [message], delayUs: 0 });
const withMore = (...messages: Message[]): Told => ({ messages, delayUs: 0 });
/** More than any quorum here. */
const STUFFED = 7;
const nothing: Told = { messages: [], delayUs: 0 };
/** The first certificate for each place, by the liar's stream of chance, which is its own for a whole run. */
const hoards = new WeakMap<LabelledStream, Map<number, Certificate>>();

function changed(self: MemberId, message: Message, change: (body: Body) => Body | null): Told {
  const word = ownStatement(self, message);
  const body = word === null ? null : change(word.body);
  return body === null ? asIs(message) : { messages: [said(self, body)], delayUs: 0 };
}

export const LIES: Readonly<Record<string, Lie>> = {
  twin: { hasTwin: true, tell: (_random, _self, _to, message) => asIs(message) },
  silent: { hasTwin: false, tell: () => nothing },
  selective: {
    hasTwin: false,
    tell: (_random, _self, to, message) => (to % 2 === 0 ? nothing : asIs(message)),
  },
  equivocating: {
    hasTwin: false,
    tell: (_random, self, to, message) =>
      to % 2 === 0
        ? asIs(message)
        : changed(self, message, (body) => {
            if (!('vote' in body) || body.type === 'checkpoint') return null;
            return { ...body, vote: { ...body.vote, digest: NULL_DIGEST } };
          }),
  },
  /** Follows each proposal with another for the same place. */
  fickle: {
    hasTwin: false,
    tell: (_random, self, _to, message) => {
      const body = ownStatement(self, message)?.body;
      if (body?.type !== 'prePrepare') return asIs(message);
      return withMore(
        message,
        said(self, { ...body, vote: { ...body.vote, digest: NULL_DIGEST } }),
      );
    },
  },
  /** A primary that stays just below the time-out. */
  slow: {
    hasTwin: false,
    tell: (_random, self, _to, message) => {
      const isProposal = ownStatement(self, message)?.body.type === 'prePrepare';
      return { messages: [message], delayUs: isProposal ? 250_000 : 0 };
    },
  },
  /** The liar omits its commits from a VIEW-CHANGE. */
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
      if (!random.chance(200)) return asIs(message);
      const view = 2 + random.below(50);
      const spam = said(self, { type: 'viewChange', view, stable: null, prepared: [] });
      return { messages: [message, spam], delayUs: 0 };
    },
  },
  /** Stands for a whole quorum by itself: in a certificate, and beside its own proposal. */
  stuffing: {
    hasTwin: false,
    tell: (_random, self, to, message) => {
      const body = ownStatement(self, message)?.body;
      if (body?.type === 'prePrepare')
        return withMore(said(self, { ...body, type: 'prepare' }), message);
      if (body?.type !== 'prepare' || to % 2 === 0) return asIs(message);
      const vote = { ...body.vote, digest: NULL_DIGEST };
      const { signature } = said(self, { type: 'commit', vote }).signed;
      const signatures = Array.from({ length: STUFFED }, () => ({ member: self, signature }));
      return withMore(message, {
        type: 'committed',
        certificate: { vote, signatures },
        batch: NULL_BATCH,
      });
    },
  },
  /** Founds the next view by itself: without proof, or with its own VIEW-CHANGE again and again. */
  usurping: {
    hasTwin: false,
    tell: (random, self, _to, message) => {
      if (message.type !== 'status' || !random.chance(300)) return asIs(message);
      const view = message.view + 1;
      const { signed } = said(self, { type: 'viewChange', view, stable: null, prepared: [] });
      const viewChanges = Array.from({ length: STUFFED * random.below(2) }, () => signed);
      const vote = { view, sequence: message.executed + 1, digest: NULL_DIGEST };
      return withMore(
        message,
        said(self, { type: 'newView', view, viewChanges }),
        said(self, { type: 'prePrepare', vote }),
      );
    },
  },
  /** Tells of a view that nobody is in. */
  boasting: {
    hasTwin: false,
    tell: (random, _self, _to, message) =>
      asIs(
        message.type === 'status'
          ? { ...message, view: message.view + 1 + random.below(4), active: true }
          : message,
      ),
  },
  /** Keeps its votes to itself, so that it alone has some certificates, and shows each only once it is outdated. */
  hoarding: {
    hasTwin: false,
    tell: (random, self, _to, message) => {
      const type = ownStatement(self, message)?.body.type;
      if (type === 'prepare' || type === 'commit') return nothing;
      return changed(self, message, (body) => {
        if (body.type !== 'viewChange') return null;
        const hoard = hoards.get(random) ?? new Map<number, Certificate>();
        hoards.set(random, hoard);
        const prepared = body.prepared.flatMap((newest) => {
          const oldest = hoard.get(newest.vote.sequence) ?? newest;
          hoard.set(newest.vote.sequence, oldest);
          return oldest.vote.view < newest.vote.view ? oldest : [];
        });
        return { ...body, prepared };
      });
    },
  },
  /** Serves another state than its checkpoint names. */
  poisoning: {
    hasTwin: false,
    tell: (_random, _self, _to, message) =>
      asIs(
        message.type === 'chunk'
          ? { ...message, bytes: message.bytes.map((byte) => byte ^ 1) }
          : message,
      ),
  },
  /** The liar changes one field of a signed statement, any field that the schema has. */
  mutating: {
    hasTwin: false,
    tell: (random, self, _to, message) => {
      if (
        ownStatement(self, message) === null ||
        message.type !== 'said' ||
        !random.chance(1_000)
      ) {
        return asIs(message);
      }
      const wire = dwcp.PbftStatement.decode(message.signed.statement);
      mutate(random, wire as unknown as Record<string, unknown>);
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
