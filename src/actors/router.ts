/**
 * The router: the only place that knows which actor a peer's envelope is for. An envelope names a path, such as
 * `migration/7f3a`; the first part of the path names the protocol, and whoever registered that part hears the envelope.
 */
import type { dwcp } from '#wire';
import { assert } from '../util/assert.ts';
import type { ActorRef, TellResult } from './host/system.ts';
import type { LinkCommand, LinkReport } from './link/reports.ts';

/** A protocol's news of its peers: their envelopes, and links that come up or go down. */
export type PeerNews = Extract<LinkReport, { type: 'envelope' | 'linkUp' | 'linkDown' }>;

/**
 * The policy for a full mailbox. `lose` drops the envelope, since the protocol sends again. `wait`
 * stops the link from reading from that peer until the actor has room.
 */
export type WhenFull = 'lose' | 'wait';

export class Router implements ActorRef<LinkReport> {
  readonly path: string;
  readonly incarnation: number;
  readonly #node: ActorRef<LinkReport>;
  readonly #links: PeerLinks;
  readonly #routes = new Map<string, { ref: ActorRef<PeerNews>; whenFull: WhenFull }>();

  /** `node` hears everything of links that is no envelope. */
  constructor(node: ActorRef<LinkReport>, links: PeerLinks) {
    this.path = node.path;
    this.incarnation = node.incarnation;
    this.#node = node;
    this.#links = links;
  }

  /** `prefix` is the first part of a path; each has one actor. */
  register(prefix: string, ref: ActorRef<PeerNews>, whenFull: WhenFull): this {
    assert(!this.#routes.has(prefix), `two actors hear "${prefix}"`);
    this.#routes.set(prefix, { ref, whenFull });
    return this;
  }

  tell(report: LinkReport): TellResult {
    if (report.type === 'envelope') return this.#dispatch(report);
    if (report.type === 'linkUp') this.#links.set(report.peer, report.link);
    if (report.type === 'linkDown') this.#links.delete(report.peer);
    if (report.type === 'linkUp' || report.type === 'linkDown') {
      for (const { ref } of this.#routes.values()) if (ref !== this.#node) ref.tell(report);
    }
    return this.#node.tell(report);
  }

  /** An envelope for nobody is lost: a newer peer may speak protocols that this host does not know. */
  #dispatch(news: PeerNews & { type: 'envelope' }): TellResult {
    const route = this.#routes.get(protocolOf(news.envelope));
    const told = route?.ref.tell(news) ?? 'accepted';
    return route?.whenFull === 'wait' ? told : 'accepted';
  }
}

/** Stands where a node would, for hosts whose links carry something else alone. */
export function nobody(): ActorRef<LinkReport> {
  return { path: '/nobody', incarnation: 0, tell: () => 'accepted' };
}

function protocolOf({ to }: dwcp.IEnvelope): string {
  const path = to ?? '';
  const end = path.indexOf('/');
  return end < 0 ? path : path.slice(0, end);
}

/** The links that are up. */
export class PeerLinks {
  readonly #links = new Map<string, ActorRef<LinkCommand>>();

  set(peer: string, link: ActorRef<LinkCommand>): void {
    this.#links.set(peer, link);
  }

  delete(peer: string): void {
    this.#links.delete(peer);
  }

  /** An envelope to a peer without a link is lost. */
  send(peer: string, envelope: dwcp.IEnvelope): void {
    this.#links.get(peer)?.tell({ type: 'send', envelope });
  }
}
