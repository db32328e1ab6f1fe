/** The groups of the report. To add a benchmark to the report, add one line here. */

export interface Entry {
  readonly group: string;
  /** The name that `dwcp bench NAME` takes. */
  readonly bench: string;
  /** `--set` arguments that keep a `--quick` run short. */
  readonly quickSettings?: readonly string[];
}

const ENTRIES: readonly Entry[] = [
  { group: 'transport', bench: 'transport' },
  { group: 'transport', bench: 'ask' },
  { group: 'transport', bench: 'streams' },
  { group: 'encoding', bench: 'encoding' },
  { group: 'prediction', bench: 'forecast' },
  { group: 'sync', bench: 'state-sync' },
  { group: 'consensus', bench: 'raft' },
  { group: 'consensus', bench: 'reads' },
  { group: 'consensus', bench: 'failover' },
  { group: 'byzantine', bench: 'pbft' },
  { group: 'byzantine', bench: 'quorum' },
  { group: 'placement', bench: 'placement' },
  { group: 'placement', bench: 'evacuate' },
  { group: 'migration', bench: 'headline', quickSettings: ['cases=encrypted'] },
  { group: 'migration', bench: 'migration' },
  { group: 'migration', bench: 'wan-migration', quickSettings: ['arms=ours,multifd-zstd'] },
  { group: 'migration', bench: 'resume' },
  { group: 'modes', bench: 'mode-switch' },
  { group: 'scale', bench: 'actors' },
  { group: 'scale', bench: 'sim' },
  { group: 'scale', bench: 'fleet' },
  { group: 'endurance', bench: 'endurance' },
];

export const GROUPS: readonly string[] = [...new Set(ENTRIES.map(({ group }) => group))];

/**
 * Resolves group and benchmark names to entries. An empty list means all groups. A benchmark need
 * not belong to a group.
 */
export function entriesOf(names: readonly string[]): readonly Entry[] {
  const named = (name: string): readonly Entry[] => {
    const found = ENTRIES.filter(({ group, bench }) => name === group || name === bench);
    return found.length > 0 ? found : [{ group: 'other', bench: name }];
  };
  return [...new Set((names.length === 0 ? GROUPS : names).flatMap(named))];
}
