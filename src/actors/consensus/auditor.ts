/**
 * The actor around `protocols/consensus/digests.ts`, which detects diverged replicas. A digest
 * requires encoding the whole state, so it is computed only when the log is idle, and at fixed
 * indexes while the log is busy.
 */

import type { Storage } from '../../ports/storage.ts';
import type { SnapshotHasher } from '../../protocols/consensus/application.ts';
import {
  compareLogPoints,
  DIGEST_EVERY_ENTRIES,
  DigestComparison,
  type DigestEffect,
  type EraAndIndex,
  type StateDigest,
} from '../../protocols/consensus/digests.ts';
import { hashParts } from '../../protocols/consensus/hashing.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { PeerEvent } from '../router.ts';
import { stateDivergedError } from './cluster-errors.ts';
import { storeDivergedAt } from './cluster-records.ts';
import { decodeDigest, encodeDigest } from './cluster-wire.ts';
import type { EngineWiring } from './engine.ts';

export const DIGEST_ACTOR_PATH = 'digest';

export interface DivergenceAuditorOptions extends Pick<EngineWiring, 'log' | 'send' | 'report'> {
  readonly host: string;
  readonly storage: Storage;
  readonly digest: SnapshotHasher;
}

type DivergenceAuditorMessage =
  | PeerEvent
  | { readonly type: 'computed'; readonly state: StateDigest }
  | { readonly type: 'applied' }
  | { readonly type: 'idleDelayElapsed'; readonly idleSincePoint: EraAndIndex };

type Context = ActorContext<DivergenceAuditorMessage>;

const IDLE_BEFORE_DIGEST_US = 1_000_000;

export function auditorActor(
  options: DivergenceAuditorOptions,
): SpawnOptions<DivergenceAuditor, DivergenceAuditorMessage> {
  return {
    name: 'auditor',
    mailboxLimit: 8192,
    initialState: (context) => new DivergenceAuditor(options, context),
    behavior: receive,
  };
}

class DivergenceAuditor {
  readonly #options: DivergenceAuditorOptions;
  readonly #comparison: DigestComparison;
  readonly #linkedPeers = new Set<string>();
  /**
   * True from the first newly applied entry until the log is idle again. It avoids sending the
   * actor one `applied` message per entry.
   */
  #isAwaitingIdleLog = false;
  /** A large state takes many turns to hash. The indexes that pass meanwhile are not compared. */
  #isHashing = false;

  constructor(options: DivergenceAuditorOptions, context: Context) {
    this.#options = options;
    const { host, log } = options;
    this.#comparison = new DigestComparison(host, log.divergedAt);
    const tell = context.listener<DivergenceAuditorMessage>((message) => message);
    const onEntriesApplied = (): void => {
      if (!log.machine.format.hasIdentity) return;
      // Compute the digest here, because the state may change before the actor handles a message.
      if (log.lastAppliedPoint.index % DIGEST_EVERY_ENTRIES === 0) {
        this.#computeStateDigest((state) => tell({ type: 'computed', state }));
      }
      if (!this.#isAwaitingIdleLog)
        this.#isAwaitingIdleLog = tell({ type: 'applied' }) === 'accepted';
    };
    log.entryListeners.push(onEntriesApplied);
    context.effect(onEntriesApplied);
  }

  receive(message: DivergenceAuditorMessage, context: Context): void {
    switch (message.type) {
      case 'applied':
        return this.#scheduleIdleDigest(context);
      case 'idleDelayElapsed':
        return this.#onIdleTimer(message.idleSincePoint, context);
      case 'computed':
        return this.#onDigestComputed(message.state);
      case 'envelope':
        return this.#onMessage(message.peer, message.envelope.body ?? new Uint8Array());
      case 'linkUp':
        this.#linkedPeers.add(message.peer);
        return this.#sendLatestDigest(message.peer);
      case 'linkDown':
        return void this.#linkedPeers.delete(message.peer);
    }
  }

  #scheduleIdleDigest(context: Context): void {
    const idleSincePoint = this.#options.log.lastAppliedPoint;
    context.setTimer('rest', context.nowUs() + IDLE_BEFORE_DIGEST_US, {
      type: 'idleDelayElapsed',
      idleSincePoint,
    });
  }

  #onIdleTimer(idleSincePoint: EraAndIndex, context: Context): void {
    const { log } = this.#options;
    if (compareLogPoints(log.lastAppliedPoint, idleSincePoint) !== 0 || this.#isHashing)
      return this.#scheduleIdleDigest(context);
    this.#isAwaitingIdleLog = false;
    let deliverDigest = (state: StateDigest): unknown => this.#onDigestComputed(state);
    this.#computeStateDigest((state) => deliverDigest(state));
    // A result that comes in a later turn must be a message.
    deliverDigest = (state) => context.self.tell({ type: 'computed', state });
  }

  #computeStateDigest(done: (state: StateDigest) => void): void {
    if (this.#isHashing) return;
    this.#isHashing = true;
    const { log, digest } = this.#options;
    const { lastAppliedPoint } = log;
    hashParts(digest, log.machine.encodeInParts(), (sum) => {
      this.#isHashing = false;
      done({ ...lastAppliedPoint, digest: sum });
    });
  }

  #onDigestComputed(state: StateDigest): void {
    const { hosts } = this.#options.log.machine;
    this.#comparison.retainHosts((host) => hosts.has(host));
    this.#perform(this.#comparison.step({ type: 'computed', state, voters: this.#voters() }));
    for (const peer of this.#linkedPeers) this.#sendLatestDigest(peer);
  }

  #onMessage(peer: string, body: Uint8Array): void {
    const state = decodeDigest(body);
    if (state === null) return;
    this.#perform(this.#comparison.step({ type: 'reported', peer, state, voters: this.#voters() }));
  }

  #voters(): readonly string[] {
    return this.#options.log.group().voters;
  }

  #sendLatestDigest(peer: string): void {
    const { latestOwnDigest } = this.#comparison;
    if (latestOwnDigest === null) return;
    this.#options.send(peer, {
      from: DIGEST_ACTOR_PATH,
      to: DIGEST_ACTOR_PATH,
      body: encodeDigest(latestOwnDigest),
    });
  }

  #perform(effects: readonly DigestEffect[]): void {
    const { host, log, report } = this.#options;
    log.hostsWithOtherDigest = this.#comparison.hostsWithOtherDigest;
    for (const effect of effects) {
      if (effect.type === 'mismatch') {
        const fields = { level: 'error', what: 'different', peer: effect.peer, ...effect.at };
        report(fields, `the replicated state of "${effect.peer}" differs from this host's`);
      } else if (effect.type === 'outvoted') {
        const { code, message, hint } = stateDivergedError(host, effect.at);
        report({ level: 'error', what: 'different', code, hint }, message);
        this.#setDivergedAt(effect.at);
      } else {
        report({}, "this host's replicated state matches the majority of voters again");
        this.#setDivergedAt(null);
      }
    }
  }

  /**
   * Records that this host's state differs from the majority's, or clears that with null. The
   * record is stored on disk, so a restarted agent still refuses VM operations until the states
   * match.
   */
  #setDivergedAt(at: EraAndIndex | null): void {
    const { log, storage, report } = this.#options;
    log.setDivergedAt(at);
    storeDivergedAt(storage, at, (stored) => {
      if (!stored.ok) report({ code: stored.error.code }, stored.error.message);
    });
  }
}
