/** An entry's size for every limit: its data plus an allowance for overhead. */
import type { Entry } from './data.ts';

/** Roughly the index, term, kind and framing. Makes empty commands count against the limits. */
const ENTRY_OVERHEAD_BYTES = 24;
const BYTES_PER_MEMBER_ID = 8;

export function entryBytes(entry: Entry): number {
  switch (entry.kind) {
    case 'noop':
      return ENTRY_OVERHEAD_BYTES;
    case 'command':
      return ENTRY_OVERHEAD_BYTES + entry.data.length;
    case 'configuration': {
      const { voters, votersOutgoing, learners, learnersNext } = entry.configuration;
      const members = voters.size + votersOutgoing.size + learners.size + learnersNext.size;
      return ENTRY_OVERHEAD_BYTES + members * BYTES_PER_MEMBER_ID;
    }
  }
}
