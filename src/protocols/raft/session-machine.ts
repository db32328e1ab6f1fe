/**
 * The state machine on top of Raft. It applies committed commands exactly once per session and
 * sequence number, and reports the outcome of this host's proposals. It is separate from the core,
 * which only orders opaque bytes.
 */
import { assert } from '../../util/assert.ts';
import { concatBytes } from '../../util/concat-bytes.ts';
import type { Application } from '../consensus/application.ts';
import { decodeSessionCommand, getU64, putU64 } from '../consensus/sessions/command.ts';
import {
  type SessionLimits,
  type SessionResult,
  SessionTable,
} from '../consensus/sessions/table.ts';
import type { Entry, LogIndex, Term } from './data.ts';

/** What became of a proposed command. */
export type ProposalOutcome =
  | SessionResult
  /** Another leader overwrote the entry. The command did not run, and should be proposed again. */
  | { readonly kind: 'replaced' }
  /**
   * A snapshot replaced the entry, so its result is unknown. Propose the command again: the client
   * session keeps it from running twice.
   */
  | { readonly kind: 'unknown' };

/** A proposal of this replica whose outcome is now decided. */
export interface Settled {
  readonly requestId: number;
  readonly outcome: ProposalOutcome;
}

interface Proposal {
  readonly requestId: number;
  readonly term: Term;
}

const U64_BYTES = 8;

/**
 * Applies committed entries to an application. Client sessions keep a retried command from running
 * twice.
 */
export class SessionMachine {
  readonly #application: Application;
  readonly #sessions: SessionTable;
  readonly #proposalByIndex: Map<LogIndex, Proposal> = new Map();
  #appliedIndex: LogIndex = 0;

  constructor(application: Application, limits: SessionLimits) {
    this.#application = application;
    this.#sessions = new SessionTable(limits);
  }

  get appliedIndex(): LogIndex {
    return this.#appliedIndex;
  }

  /**
   * Records a proposal's log position. An earlier proposal at that index is settled as `replaced`.
   */
  proposed(requestId: number, index: LogIndex, term: Term): readonly Settled[] {
    const replacedProposal = this.#proposalByIndex.get(index);
    this.#proposalByIndex.set(index, { requestId, term });
    if (replacedProposal === undefined) return [];
    return [{ requestId: replacedProposal.requestId, outcome: { kind: 'replaced' } }];
  }

  apply(entries: readonly Entry[]): readonly Settled[] {
    const settled: Settled[] = [];
    for (const entry of entries) {
      assert(entry.index === this.#appliedIndex + 1, 'entries are applied in order');
      const result = this.#applyOne(entry);
      this.#appliedIndex = entry.index;
      const proposal = this.#proposalByIndex.get(entry.index);
      if (proposal === undefined) continue;
      this.#proposalByIndex.delete(entry.index);
      const isOwnProposalApplied = proposal.term === entry.term && result !== null;
      const outcome: ProposalOutcome = isOwnProposalApplied ? result : { kind: 'replaced' };
      settled.push({ requestId: proposal.requestId, outcome });
    }
    return settled;
  }

  #applyOne(entry: Entry): SessionResult | null {
    if (entry.kind !== 'command') return null;
    const command = decodeSessionCommand(entry.data);
    if (command === null) return { kind: 'unknownSession' };
    return this.#sessions.apply(entry.index, command, (bytes) =>
      this.#application.execute(bytes, entry.index),
    );
  }

  /**
   * Encodes a snapshot: the applied index, the client sessions and the application. The sessions
   * are included so that a retried command is still recognized after a restore.
   */
  encode(): Uint8Array {
    return concatBytes(this.encodeInParts());
  }

  encodeInParts(): readonly Uint8Array[] {
    const sessions = this.#sessions.encode();
    const header = new Uint8Array(2 * U64_BYTES);
    putU64(header, 0, this.#appliedIndex);
    putU64(header, U64_BYTES, sessions.length);
    const application = this.#application;
    return [header, sessions, ...(application.encodeInParts?.() ?? [application.encode()])];
  }

  restore(bytes: Uint8Array): readonly Settled[] {
    const index = getU64(bytes, 0);
    const length = getU64(bytes, U64_BYTES);
    assert(index !== null && length !== null, 'the digest of the snapshot was checked');
    const start = 2 * U64_BYTES;
    this.#sessions.restore(bytes.subarray(start, start + length));
    this.#application.restore(bytes.subarray(start + length));
    this.#appliedIndex = index;
    const coveredProposals = [...this.#proposalByIndex].filter(([at]) => at <= index);
    for (const [at] of coveredProposals) this.#proposalByIndex.delete(at);
    return coveredProposals.map(([, { requestId }]) => ({
      requestId,
      outcome: { kind: 'unknown' },
    }));
  }
}
