/** Lets the rest of the host request links, which large clusters open only on demand. */
import { assert } from '../../util/assert.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { PeerEvent, PeerLinks } from '../router.ts';
import { spawnBody } from './actor-body.ts';
import { KEEP_LINK_PATH, LinkKeeper, type LinkKeeperMessage } from './link-keeper.ts';
import { LinkNeeds, type LinkNeedsDependencies } from './link-needs.ts';
import { LogGate } from './log-gate.ts';

type Routes = Readonly<Record<string, ActorRef<PeerEvent>>>;

export interface ReachDependencies extends LinkNeedsDependencies {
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

export class OnDemandLinks {
  /**
   * The actors that receive peers' messages, by path prefix: those given to the constructor, plus
   * the actor that keeps links open. The message router must use this table instead of the
   * original.
   */
  readonly routes: Routes;
  readonly #keeper: ActorRef<LinkKeeperMessage>;
  readonly #dependencies: ReachDependencies;
  readonly #needs: LinkNeeds;
  #plans = { isRunning: false };

  constructor(host: ActorHost, dependencies: ReachDependencies) {
    const needs = new LinkNeeds(dependencies);
    this.#dependencies = dependencies;
    this.#needs = needs;
    const { replica } = dependencies.routes;
    assert(replica !== undefined, 'the routes include a replica or a follower');
    const gate = new LogGate(replica, (peer) => needs.mayBringLog(peer));
    const keeper = new LinkKeeper({
      ...dependencies,
      needs,
      isPlanning: () => this.#plans.isRunning,
      onPolled: () => gate.reconsider(),
    });
    const onHosts = (listener: () => void): void =>
      void dependencies.log.hostListeners.push(listener);
    this.#keeper = spawnBody<LinkKeeperMessage>(host, 'link-keeper', { onHosts }, () => keeper);
    this.routes = { ...dependencies.routes, replica: gate, [KEEP_LINK_PATH]: this.#keeper };
  }

  setNeighbours(hosts: readonly string[]): void {
    this.#needs.neighbours = hosts;
    this.#keeper.tell({ type: 'look' });
  }

  /**
   * Whether a host has already run under the name `peer`, so that a joining host may not use it.
   * Always false under PBFT, where the voters approve each new host and may allow a name again.
   */
  isNameTaken(peer: string): boolean {
    const { machine } = this.#dependencies.log;
    return machine.eraVoting.era.engine === 'raft' && machine.bootOf(peer) !== null;
  }

  /**
   * The link to `peer` is closed only because nothing needs it, not because of a known problem.
   * Never true in a small cluster.
   */
  isIdle(peer: string): boolean {
    const { peers, view } = this.#dependencies;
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
    if (!this.#dependencies.peers.isOnDemand(peer)) return false;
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
      if (!this.#dependencies.peers.isLarge) return actor.tell(order);
      // If the planner's mailbox is full, try again the next time the links are checked.
      const onLinked = (): void => void (actor.tell(order) === 'full' && tell(order));
      return this.#keeper.tell({ type: 'survey', onLinked });
    };
    return { ...planner, actor: { path: actor.path, incarnation: actor.incarnation, tell } };
  }
}
