/**
 * Stands between the router and whoever speaks for this host in its group, and tells only of links that may bring the
 * log. A follower asks any peer that it was told of, and loses seconds on each peer that does not feed it.
 */
import type { ActorRef, TellResult } from '../host/system.ts';
import type { PeerNews } from '../router.ts';

export class LogGate implements ActorRef<PeerNews> {
  readonly path: string;
  readonly incarnation: number;
  readonly #speaker: ActorRef<PeerNews>;
  readonly #mayPass: (peer: string) => boolean;
  /** The `linkUp` of each link that the speaker does not know of. */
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

  /** The caller runs this whenever the answer of `mayPass` may have changed. */
  reconsider(): void {
    for (const [peer, news] of this.#held) {
      if (this.#mayPass(peer) && this.#speaker.tell(news) === 'accepted') this.#held.delete(peer);
    }
  }
}
