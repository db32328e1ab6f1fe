/** What decides a Raft replica's part in an election, besides the end of its log. */
export interface ElectionState {
  /** A candidate needs a majority of each. There are two during a change of voters. */
  readonly voterSets: readonly (readonly number[])[];
  /** The configuration allows this replica to be a candidate. */
  readonly isEligible: boolean;
  readonly isVoteDamaged: boolean;
  /** How far the log may have reached before its tail was damaged. Null if it is intact. */
  readonly lostTailEnd: { readonly term: number; readonly index: number } | null;
}
