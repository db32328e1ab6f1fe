/** Lets the rest of the host request links, which large clusters open only on demand. */
import { assert } from '../../util/assert.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { PeerLinks, PeerNews } from '../router.ts';
import { spawnBody } from './actor-body.ts';
import { KEEP, type KeeperNews, LinkKeeper } from './link-keeper.ts';
import { LinkNeeds, type LinkNeedsParts } from './link-needs.ts';
import { LogGate } from './log-gate.ts';

type Routes = Readonly<Record<string, ActorRef<PeerNews>>>;

export interface ReachParts extends LinkNeedsParts {
  readonly links: PeerLinks;
  /**
   * The actors that receive consensus messages from peers, by path prefix. The entry `replica` is
   * the actor that keeps this host's copy of the replicated log.
   */
  readonly routes: Routes;
}

interface Planner<M> {
  readonly actor: ActorRef<M>;
  readonly plans: { readonly isRunning: boolean };
}

export class Reach {
  /**
   * The actors that receive peers' messages, by path prefix: those given to the constructor, plus
   * the actor that keeps links open. The message router must use this table instead of the
   * original.
   */
  readonly routes: Routes;
  readonly #keeper: ActorRef<KeeperNews>;
  readonly #parts: ReachParts;
  readonly #needs: LinkNeeds;
  #plans = { isRunning: false };

  constructor(host: ActorHost, parts: ReachParts) {
    const needs = new LinkNeeds(parts);
    this.#parts = parts;
    this.#needs = needs;
    const { replica } = parts.routes;
    assert(replica !== undefined, 'the routes include a replica or a follower');
    const gate = new LogGate(replica, (peer) => needs.mayBringLog(peer));
    const keeper = new LinkKeeper({
      ...parts,
      needs,
      isPlanning: () => this.#plans.isRunning,
      onLooked: () => gate.reconsider(),
    });
    const onHosts = (listener: () => void): void => void parts.log.hostListeners.push(listener);
    this.#keeper = spawnBody<KeeperNews>(host, 'link-keeper', { onHosts }, () => keeper);
    this.routes = { ...parts.routes, replica: gate, [KEEP]: this.#keeper };
  }

  neighboursAre(hosts: readonly string[]): void {
    this.#needs.neighbours = hosts;
    this.#keeper.tell({ type: 'look' });
  }

  /**
   * Whether a host has already run under the name `peer`, so that a joining host may not use it.
   * Always false under PBFT, where the voters approve each new host and may allow a name again.
   */
  isNameTaken(peer: string): boolean {
    const { machine } = this.#parts.log;
    return machine.charter.era.engine === 'raft' && machine.bootOf(peer) !== null;
  }

  /**
   * The link to `peer` is closed only because nothing needs it, not because of a known problem.
   * Never true in a small cluster.
   */
  isIdle(peer: string): boolean {
    const { peers, view } = this.#parts;
    if (!peers.isOnDemand(peer) || view.links.has(peer)) return false;
    return (
      view.unhealthy.get(peer) !== 'dead' && (peers.isClosed(peer) || !view.problems.has(peer))
    );
  }

  /**
   * Opens the link to `peer`, or keeps it open longer. Returns true if the caller should wait for
   * it.
   */
  use(peer: string): boolean {
    if (!this.#parts.peers.isOnDemand(peer)) return false;
    // Mark the link as in use even if it is already up, because the peer may be about to close it.
    if (this.#needs.use(peer)) this.#keeper.tell({ type: 'look' });
    return this.isIdle(peer);
  }

  /**
   * Wraps the placement planner, which considers only hosts that have a link. In a large cluster,
   * where links open on demand, each request waits until the links to candidate hosts are up.
   */
  serve<M, P extends Planner<M>>(planner: P & Planner<M>): P {
    const { actor, plans } = planner;
    this.#plans = plans;
    const tell: ActorRef<M>['tell'] = (order) => {
      if (!this.#parts.peers.isLarge) return actor.tell(order);
      // If the planner's mailbox is full, try again the next time the links are checked.
      const onLinked = (): void => void (actor.tell(order) === 'full' && tell(order));
      return this.#keeper.tell({ type: 'survey', onLinked });
    };
    return { ...planner, actor: { path: actor.path, incarnation: actor.incarnation, tell } };
  }
}
