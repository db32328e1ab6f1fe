/** How the other parts of a node get the links that they need, where links stand only while they are used. */
import { assert } from '../../util/assert.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { PeerLinks, PeerNews } from '../router.ts';
import { KEEP, type KeeperNews, LinkKeeper } from './link-keeper.ts';
import { LinkNeeds, type LinkNeedsParts } from './link-needs.ts';
import { LogGate } from './log-gate.ts';
import { spawnRoom } from './room.ts';

type Routes = Readonly<Record<string, ActorRef<PeerNews>>>;

export interface ReachParts extends LinkNeedsParts {
  readonly links: PeerLinks;
  /** The routes of the group's log, by prefix. `replica` is this host's replica or follower. */
  readonly routes: Routes;
}

interface Planner<M> {
  readonly actor: ActorRef<M>;
  readonly plans: { readonly isRunning: boolean };
}

export class Reach {
  /** For the router, in the place of the routes that were given. */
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
    assert(replica !== undefined, 'an actor speaks for this host in its group');
    const gate = new LogGate(replica, (peer) => needs.mayBringLog(peer));
    const keeper = new LinkKeeper({
      ...parts,
      needs,
      isPlanning: () => this.#plans.isRunning,
      onLooked: () => gate.reconsider(),
    });
    const onHosts = (listener: () => void): void => void parts.log.hostListeners.push(listener);
    this.#keeper = spawnRoom<KeeperNews>(host, 'link-keeper', { onHosts }, () => keeper);
    this.routes = { ...parts.routes, replica: gate, [KEEP]: this.#keeper };
  }

  neighboursAre(hosts: readonly string[]): void {
    this.#needs.neighbours = hosts;
    this.#keeper.tell({ type: 'look' });
  }

  /** Under PBFT the voters themselves consent to each host, and may take a name anew. */
  isNameTaken(peer: string): boolean {
    const { machine } = this.#parts.log;
    return machine.charter.era.engine === 'raft' && machine.lifeOf(peer) !== null;
  }

  /** No link to `peer` stands, and nothing says that none could. Never true in a small group. */
  isIdle(peer: string): boolean {
    const { peers, view } = this.#parts;
    if (!peers.isOnDemand(peer) || view.links.has(peer)) return false;
    return view.unwell.get(peer) !== 'dead' && (peers.isClosed(peer) || !view.problems.has(peer));
  }

  /** The link to `peer` is opened, or stays for a while longer. True when the caller should wait for the link. */
  use(peer: string): boolean {
    if (!this.#parts.peers.isOnDemand(peer)) return false;
    // Also for a link that stands: the peer may be about to close it.
    if (this.#needs.use(peer)) this.#keeper.tell({ type: 'look' });
    return this.isIdle(peer);
  }

  /** A planner sees only hosts to which a link stands. In a large group its orders wait until those links do. */
  serve<M, P extends Planner<M>>(planner: P & Planner<M>): P {
    const { actor, plans } = planner;
    this.#plans = plans;
    const tell: ActorRef<M>['tell'] = (order) => {
      if (!this.#parts.peers.isLarge) return actor.tell(order);
      // An order that finds the planner full waits for another look.
      const onLinked = (): void => void (actor.tell(order) === 'full' && tell(order));
      return this.#keeper.tell({ type: 'survey', onLinked });
    };
    return { ...planner, actor: { path: actor.path, incarnation: actor.incarnation, tell } };
  }
}
