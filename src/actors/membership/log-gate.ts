/**
 * Hides new connections (`linkUp` events) from the actor that receives this host's copy of the
 * replicated log, unless the peer may supply that log. The actor asks every peer that it knows of,
 * and would waste seconds on each that does not supply it.
 */
import type { ActorRef, TellResult } from '../host/system.ts';
import type { PeerNews } from '../router.ts';

export class LogGate implements ActorRef<PeerNews> {
  readonly path: string;
  readonly incarnation: number;
  readonly #speaker: ActorRef<PeerNews>;
  readonly #mayPass: (peer: string) => boolean;
  /** The `linkUp` events that have been withheld so far, by peer. */
  readonly #held = new Map<string, PeerNews>();

  constructor(speaker: ActorRef<PeerNews>, mayPass: (peer: string) => boolean) {
    this.path = speaker.path;
    this.incarnation = speaker.incarnation;
    this.#speaker = speaker;
    this.#mayPass = mayPass;
  }

  tell(news: PeerNews): TellResult {
    if (news.type === 'linkDown') this.#held.delete(news.peer);
    if (news.type !== 'linkUp' || this.#mayPass(news.peer)) return this.#speaker.tell(news);
    this.#held.set(news.peer, news);
    return 'accepted';
  }

  /**
   * Delivers the withheld `linkUp` events that are now allowed. Call it whenever the result of
   * `mayPass` may have changed.
   */
  reconsider(): void {
    for (const [peer, news] of this.#held) {
      if (this.#mayPass(peer) && this.#speaker.tell(news) === 'accepted') this.#held.delete(peer);
    }
  }
}
