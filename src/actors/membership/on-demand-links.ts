/** Lets the rest of the host request links, which large clusters open only on demand. */
import { assert } from '../../util/assert.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { PeerEvent, PeerLinks } from '../router.ts';
import { spawnHostWatchingActor } from './actor-body.ts';
import {
  KEEP_LINK_ACTOR_PATH,
  LinkLeaseManager,
  type LinkLeaseManagerMessage,
} from './link-lease-manager.ts';
import { LinkNeeds, type LinkNeedsDependencies } from './link-needs.ts';
import { LogSourceFilter } from './log-source-filter.ts';

type Routes = Readonly<Record<string, ActorRef<PeerEvent>>>;

export interface OnDemandLinksDependencies extends LinkNeedsDependencies {
  readonly links: PeerLinks;
  /**
   * The actors that receive consensus messages from peers, by path prefix. The entry `replica` is
   * the actor that keeps this host's copy of the replicated log.
   */
  readonly routes: Routes;
}

interface PlacementActorHandle<M> {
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
  readonly #linkLeaseManager: ActorRef<LinkLeaseManagerMessage>;
  readonly #dependencies: OnDemandLinksDependencies;
  readonly #needs: LinkNeeds;
  #planRunState = { isRunning: false };

  constructor(host: ActorHost, dependencies: OnDemandLinksDependencies) {
    const needs = new LinkNeeds(dependencies);
    this.#dependencies = dependencies;
    this.#needs = needs;
    const { replica } = dependencies.routes;
    assert(replica !== undefined, 'the routes include a replica or a follower');
    const logSourceFilter = new LogSourceFilter(replica, (peer) => needs.maySupplyLog(peer));
    const keeper = new LinkLeaseManager({
      ...dependencies,
      needs,
      isPlanning: () => this.#planRunState.isRunning,
      onLinksReviewed: () => logSourceFilter.deliverAllowedLinkUps(),
    });
    const addHostListener = (listener: () => void): void =>
      void dependencies.log.hostListeners.push(listener);
    this.#linkLeaseManager = spawnHostWatchingActor<LinkLeaseManagerMessage>(
      host,
      'link-keeper',
      { onHostsChanged: addHostListener },
      () => keeper,
    );
    this.routes = {
      ...dependencies.routes,
      replica: logSourceFilter,
      [KEEP_LINK_ACTOR_PATH]: this.#linkLeaseManager,
    };
  }

  get mayLackLinks(): boolean {
    return this.#needs.mayLackLinks;
  }

  setNeighbours(hosts: readonly string[]): void {
    this.#needs.gossipNeighbours = hosts;
    this.#linkLeaseManager.tell({ type: 'poll' });
  }

  /**
   * Whether a host has already run under the name `peer`, so that a joining host may not use it.
   * Always false under PBFT, where the voters approve each new host and may allow a name again.
   */
  isNameTaken(peer: string): boolean {
    const { machine } = this.#dependencies.log;
    return machine.eraVoting.era.engine === 'raft' && machine.lastBootOf(peer) !== null;
  }

  /**
   * The link to `peer` is closed only because nothing needs it, not because of a known problem.
   * Never true in a small cluster.
   */
  isIdle(peer: string): boolean {
    const { peers, view } = this.#dependencies;
    if (!peers.isLinkedOnDemand(peer) || view.links.has(peer)) return false;
    return (
      view.unhealthyHosts.get(peer) !== 'dead' &&
      (peers.isClosed(peer) || !view.linkProblemByPeer.has(peer))
    );
  }

  /**
   * Opens the link to `peer`, or keeps it open longer. Returns true if the caller should wait for
   * it.
   */
  use(peer: string): boolean {
    if (!this.#dependencies.peers.isLinkedOnDemand(peer)) return false;
    // Mark the link as in use even if it is already up, because the peer may be about to close it.
    if (this.#needs.use(peer)) this.#linkLeaseManager.tell({ type: 'poll' });
    return this.isIdle(peer);
  }

  /**
   * Wraps the placement planner, which considers only hosts that have a link. In a large cluster,
   * where links open on demand, each request waits until the links to candidate hosts are up.
   */
  serve<M, P extends PlacementActorHandle<M>>(planner: P & PlacementActorHandle<M>): P {
    const { actor, plans } = planner;
    this.#planRunState = plans;
    const tell: ActorRef<M>['tell'] = (message) => {
      if (!this.#dependencies.peers.isLargeCluster) return actor.tell(message);
      // If the planner's mailbox is full, try again the next time the links are checked.
      const onLinksSettled = (): void => void (actor.tell(message) === 'full' && tell(message));
      return this.#linkLeaseManager.tell({ type: 'survey', onLinksSettled });
    };
    return { ...planner, actor: { path: actor.path, incarnation: actor.incarnation, tell } };
  }
}
