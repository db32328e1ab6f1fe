/**
 * The stored state from which the current era began. An era is a period with one consensus engine
 * and one log, and the first has no record. It is made durable before the engine sends anything.
 */
import { dwcp } from '#wire';
import type { Storage } from '../../ports/storage.ts';
import { chainFromWire, chainToWire } from '../../protocols/consensus/hand-over.ts';
import type { InheritedState } from '../../protocols/consensus/succession.ts';
import { type Completion, succeeded } from '../../util/errors.ts';

export interface EraRecord extends InheritedState {
  /** The replica number of an earlier host that had this host's name, if the state contains one. */
  readonly namesake: number | null;
}

const KEY = 'era/present';

export function keepEra(
  storage: Storage,
  { chain, state, namesake }: EraRecord,
  done: Completion<void>,
): void {
  storage.put(
    KEY,
    dwcp.EraRecord.encode({ chain: chainToWire(chain), state, namesake }).finish(),
    done,
  );
}

/** Reads the stored era. In the first era, its certificate chain is empty. */
export function readEra(storage: Storage, done: Completion<EraRecord>): void {
  storage.list(KEY, (listed) => {
    if (!listed.ok) return done(listed);
    const { chain, state, namesake } = dwcp.EraRecord.decode(
      listed.value[0]?.value ?? new Uint8Array(),
    );
    done(
      succeeded({
        chain: chainFromWire(chain ?? {}),
        state: Uint8Array.from(state),
        namesake: namesake || null,
      }),
    );
  });
}
