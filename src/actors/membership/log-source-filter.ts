/**
 * Hides new connections (`linkUp` events) from the actor that receives this host's copy of the
 * replicated log, unless the peer may supply that log. The actor asks every peer that it knows of,
 * and would waste seconds on each that does not supply it.
 */
import type { ActorRef, TellResult } from '../host/system.ts';
import type { PeerEvent } from '../router.ts';

export class LogSourceFilter implements ActorRef<PeerEvent> {
  readonly path: string;
  readonly incarnation: number;
  readonly #replica: ActorRef<PeerEvent>;
  readonly #maySupplyLog: (peer: string) => boolean;
  /** The `linkUp` events that have been withheld so far, by peer. */
  readonly #withheldLinkUps = new Map<string, PeerEvent>();

  constructor(replica: ActorRef<PeerEvent>, maySupplyLog: (peer: string) => boolean) {
    this.path = replica.path;
    this.incarnation = replica.incarnation;
    this.#replica = replica;
    this.#maySupplyLog = maySupplyLog;
  }

  tell(event: PeerEvent): TellResult {
    if (event.type === 'linkDown') this.#withheldLinkUps.delete(event.peer);
    if (event.type !== 'linkUp' || this.#maySupplyLog(event.peer)) return this.#replica.tell(event);
    this.#withheldLinkUps.set(event.peer, event);
    return 'accepted';
  }

  /**
   * Delivers the withheld `linkUp` events that are now allowed. Call it whenever the result of
   * `maySupplyLog` may have changed.
   */
  deliverAllowedLinkUps(): void {
    for (const [peer, event] of this.#withheldLinkUps) {
      if (this.#maySupplyLog(peer) && this.#replica.tell(event) === 'accepted')
        this.#withheldLinkUps.delete(peer);
    }
  }
}
