/**
 * Routes a peer's envelope to its actor. An envelope is addressed to a path such as
 * `migration/7f3a`. The first segment names the protocol, and the actor registered for that segment
 * receives the envelope.
 */
import type { dwcp } from '#wire';
import { assert } from '../util/assert.ts';
import type { ActorRef, TellResult } from './host/system.ts';
import type { LinkReport } from './link/reports.ts';

/**
 * What a protocol's actor receives about its peers: their envelopes, and links going up or down.
 */
export type PeerEvent = Extract<LinkReport, { type: 'envelope' | 'linkUp' | 'linkDown' }>;

/**
 * The policy for a full mailbox. `lose` drops the envelope, for protocols that retransmit. `wait`
 * stops the link from reading from that peer until the mailbox has space.
 */
export type FullMailboxPolicy = 'lose' | 'wait';

export class Router implements ActorRef<LinkReport> {
  readonly path: string;
  readonly incarnation: number;
  readonly #node: ActorRef<LinkReport>;
  readonly #links: PeerLinks;
  readonly #routes = new Map<string, { ref: ActorRef<PeerEvent>; whenFull: FullMailboxPolicy }>();

  /** `node` receives every link report that is not an envelope. */
  constructor(node: ActorRef<LinkReport>, links: PeerLinks) {
    this.path = node.path;
    this.incarnation = node.incarnation;
    this.#node = node;
    this.#links = links;
  }

  /** Routes paths whose first segment is `prefix` to `ref`. Each prefix has one actor. */
  register(prefix: string, ref: ActorRef<PeerEvent>, whenFull: FullMailboxPolicy): this {
    assert(!this.#routes.has(prefix), `two actors hear "${prefix}"`);
    this.#routes.set(prefix, { ref, whenFull });
    return this;
  }

  tell(report: LinkReport): TellResult {
    if (report.type === 'envelope') return this.#dispatch(report);
    if (report.type === 'linkUp') this.#links.set(report);
    if (report.type === 'linkDown') this.#links.delete(report.peer);
    if (report.type === 'linkUp' || report.type === 'linkDown') {
      for (const { ref } of this.#routes.values()) if (ref !== this.#node) ref.tell(report);
    }
    return this.#node.tell(report);
  }

  /**
   * Envelopes for an unknown prefix are dropped, because a newer peer may use protocols that this
   * host lacks.
   */
  #dispatch(event: PeerEvent & { type: 'envelope' }): TellResult {
    const route = this.#routes.get(routePrefixOf(event.envelope));
    const tellResult = route?.ref.tell(event) ?? 'accepted';
    return route?.whenFull === 'wait' ? tellResult : 'accepted';
  }
}

/**
 * A stand-in for the node actor that discards all reports, for programs that use links without a
 * node.
 */
export function discardingActor(): ActorRef<LinkReport> {
  return { path: '/nobody', incarnation: 0, tell: () => 'accepted' };
}

function routePrefixOf({ to: path }: dwcp.Envelope): string {
  const end = path.indexOf('/');
  return end < 0 ? path : path.slice(0, end);
}

type LinkUp = Extract<LinkReport, { type: 'linkUp' }>;

/** The links that are currently up, by peer name. */
export class PeerLinks {
  readonly #links = new Map<string, LinkUp>();

  set(report: LinkUp): void {
    this.#links.set(report.peer, report);
  }

  isUp(peer: string): boolean {
    return this.#links.has(peer);
  }

  delete(peer: string): void {
    this.#links.delete(peer);
  }

  /** The envelope is dropped if the link to `peer` is down. */
  send(peer: string, envelope: dwcp.IEnvelope): void {
    this.#links.get(peer)?.send(envelope);
  }
}
