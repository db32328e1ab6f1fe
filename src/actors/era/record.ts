/**
 * The stored snapshot from which the current replicated log started. The cluster starts a new log
 * (an era) when it changes its consensus engine or its PBFT voters; the first log has no such
 * record. The record is made durable before the new engine sends anything.
 */
import { dwcp } from '#wire';
import type { Storage } from '../../ports/storage.ts';
import type { InheritedState } from '../../protocols/consensus/era-transition.ts';
import { chainFromWire, chainToWire } from '../../protocols/consensus/hand-over.ts';
import { type Completion, succeeded } from '../../util/errors.ts';

export interface EraRecord extends InheritedState {
  /**
   * The replica number of an earlier cluster member with the same name as this host, if the
   * inherited state lists one.
   */
  readonly namesake: number | null;
}

const CURRENT_ERA_KEY = 'era/present';

export function storeEra(
  storage: Storage,
  { chain, state, namesake }: EraRecord,
  done: Completion<void>,
): void {
  storage.put(
    CURRENT_ERA_KEY,
    dwcp.EraRecord.encode({ chain: chainToWire(chain), state, namesake }).finish(),
    done,
  );
}

/**
 * Reads the record of how the current replicated log (era) began. For the cluster's first log, its
 * certificate chain is empty.
 */
export function readEra(storage: Storage, done: Completion<EraRecord>): void {
  storage.list(CURRENT_ERA_KEY, (listing) => {
    if (!listing.ok) return done(listing);
    const { chain, state, namesake } = dwcp.EraRecord.decode(
      listing.value[0]?.value ?? new Uint8Array(),
    );
    done(
      succeeded({
        chain: chain ? chainFromWire(chain) : [],
        state: Uint8Array.from(state),
        namesake: namesake || null,
      }),
    );
  });
}
