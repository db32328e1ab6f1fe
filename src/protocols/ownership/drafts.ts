/**
 * Under PBFT, a change of a document stays a draft until f + 1 voters have submitted the same text.
 */

import type { DocumentDraft } from '../../ports/ownership/types.ts';
import { weakQuorumOf } from '../consensus/quorum.ts';
import type { HostTable } from './hosts.ts';

/** The limit on one voter's drafts, in characters. Beyond it, its oldest drafts are dropped. */
const DRAFT_CHARS_PER_VOTER_MAX = 256 << 10;
/** A fixed size added for each draft, so that the limit also bounds the number of empty ones. */
const DRAFT_OVERHEAD_CHARS = 300;

export class DocumentDrafts {
  readonly #hosts: HostTable;
  /** In log order. Each voter has at most one per key. */
  all: readonly DocumentDraft[] = [];

  constructor(hosts: HostTable) {
    this.#hosts = hosts;
  }

  forKey(key: string): readonly DocumentDraft[] {
    return this.all.filter((draft) => draft.key === key);
  }

  /** How many more voters must submit the same `text`. */
  countMissingDraftVotes({ key, text }: DocumentDraft): number {
    const voters = this.#hosts.voters();
    const matchingDrafts = this.forKey(key).filter((draft) => draft.text === text);
    return (
      weakQuorumOf(voters.length) -
      matchingDrafts.filter(({ host }) => voters.includes(host)).length
    );
  }

  /** Returns null once the change may take effect. Call `withdraw` first. */
  submit(draft: DocumentDraft): 'otherSeat' | 'notVouched' | null {
    const voters = this.#hosts.voters();
    if (!voters.includes(draft.host)) return 'otherSeat';
    let submitterDraftChars = 0;
    const isKept = ({ host, text }: DocumentDraft): boolean => {
      if (host !== draft.host) return voters.includes(host);
      submitterDraftChars += DRAFT_OVERHEAD_CHARS + (text?.length ?? 0);
      return submitterDraftChars <= DRAFT_CHARS_PER_VOTER_MAX;
    };
    this.all = [...this.all, draft].reverse().filter(isKept).reverse();
    return this.countMissingDraftVotes(draft) > 0 ? 'notVouched' : null;
  }

  withdraw(key: string, host: string): void {
    this.all = this.all.filter((draft) => draft.key !== key || draft.host !== host);
  }

  /** Call when the document has changed, because its drafts were meant for the old revision. */
  forget(key: string): void {
    this.all = this.all.filter((draft) => draft.key !== key);
  }
}
