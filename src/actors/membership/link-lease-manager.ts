/**
 * Opens and closes this host's links on demand. A link stays open while this host needs it (see
 * `link-needs.ts`) or the peer asks to keep it.
 */
import {
  type LinkLeaseEffect,
  type LinkLeaseInput,
  LinkLeases,
} from '../../protocols/membership/link-leases.ts';
import { firstAlignedTickUs } from '../../util/aligned-ticks.ts';
import type { ActorContext } from '../host/system.ts';
import { linkLostError } from '../link/errors.ts';
import type { PeerEvent, PeerLinks } from '../router.ts';
import type { HostsChangedMessage } from './actor-body.ts';
import type { LinkNeeds, LinkNeedsDependencies } from './link-needs.ts';
import { NonMemberPeerExpiry } from './peer-expiry.ts';
import { followReferral, referralsAfterLinkUp } from './referrals.ts';

export type LinkLeaseManagerMessage =
  | PeerEvent
  | HostsChangedMessage
  | { readonly type: 'poll' }
  /**
   * Opens links to the hosts that the placement planner may migrate VMs to. `onLinksSettled` is
   * called when each of those links is up or has timed out.
   */
  | { readonly type: 'survey'; readonly onLinksSettled: () => void };

export interface LinkLeaseManagerDependencies extends LinkNeedsDependencies {
  readonly needs: LinkNeeds;
  readonly links: PeerLinks;
  readonly isPlanning: () => boolean;
  readonly onLinksReviewed: () => void;
}

type Context = ActorContext<LinkLeaseManagerMessage>;

/**
 * A message to this address asks the peer to keep the link open. It may also carry the address of a
 * third host (see `referrals.ts`).
 */
export const KEEP_LINK_ACTOR_PATH = 'keep';
const LINK_REVIEW_INTERVAL_US = 1_000_000;
const PLACEMENT_LINK_POLL_US = 100_000;

export class LinkLeaseManager {
  readonly #dependencies: LinkLeaseManagerDependencies;
  readonly #leases = new LinkLeases();
  readonly #nonMemberExpiry: NonMemberPeerExpiry;
  readonly #placementLinkCallbacks: (() => void)[] = [];
  /**
   * The peers kept connected for the placement plan in progress. They are picked by free memory,
   * and only once, because the plan's own migrations change those figures.
   */
  #placementCandidates: readonly string[] | null = null;

  constructor(dependencies: LinkLeaseManagerDependencies) {
    this.#dependencies = dependencies;
    this.#nonMemberExpiry = new NonMemberPeerExpiry(dependencies);
  }

  receive(message: LinkLeaseManagerMessage, context: Context): void {
    switch (message.type) {
      case 'linkUp': {
        for (const [to, linkCall] of referralsAfterLinkUp(message.peer, this.#dependencies))
          context.effect(() =>
            this.#dependencies.links.send(to, {
              from: KEEP_LINK_ACTOR_PATH,
              to: KEEP_LINK_ACTOR_PATH,
              linkCall,
            }),
          );
        return this.#step({ type: 'linkUp', peer: message.peer }, context);
      }
      case 'linkDown':
        return this.#step({ type: 'linkDown', peer: message.peer }, context);
      case 'envelope': {
        const { linkCall } = message.envelope;
        if (linkCall) context.effect(() => followReferral(linkCall, this.#dependencies));
        return this.#step({ type: 'kept', peer: message.peer }, context);
      }
      case 'survey':
        this.#placementLinkCallbacks.push(message.onLinksSettled);
        return this.#poll(context);
      case 'hosts':
      case 'poll':
        return this.#poll(context);
    }
  }

  #poll(context: Context): void {
    const { needs, peers, view, isPlanning, onLinksReviewed } = this.#dependencies;
    const nowUs = context.nowUs();
    const isDown = (peer: string): boolean => this.#leases.isDown(peer, nowUs);
    const isAwaitingPlacementLinks = this.#placementLinkCallbacks.length > 0;
    this.#placementCandidates =
      isAwaitingPlacementLinks || isPlanning()
        ? (this.#placementCandidates ?? needs.placementCandidates())
        : null;
    for (const peer of this.#placementCandidates ?? []) needs.use(peer);
    const wantedPeers = needs.wanted(nowUs, isDown);
    this.#step(
      { type: 'poll', wanted: wantedPeers, open: peers.opened().map(({ id }) => id) },
      context,
    );
    context.effect(onLinksReviewed);
    for (const peer of this.#nonMemberExpiry.peersToForget(nowUs))
      context.effect(() => peers.forget(peer));
    // A plan does not wait until a dial times out, so give each unreachable peer an error now.
    for (const peer of wantedPeers) {
      const isDownWithoutError =
        isDown(peer) && !view.links.has(peer) && !view.linkProblemByPeer.has(peer);
      if (isDownWithoutError && peers.isLinkedOnDemand(peer))
        view.linkProblemByPeer.set(peer, linkLostError(peer, 'no connection could be established'));
    }
    if (
      isAwaitingPlacementLinks &&
      [...wantedPeers].every((peer) => view.links.has(peer) || isDown(peer))
    ) {
      for (const onLinksSettled of this.#placementLinkCallbacks.splice(0))
        context.effect(onLinksSettled);
    }
    const atUs = isAwaitingPlacementLinks
      ? nowUs + PLACEMENT_LINK_POLL_US
      : firstAlignedTickUs(nowUs, LINK_REVIEW_INTERVAL_US);
    context.setTimer('poll', atUs, { type: 'poll' });
  }

  #step(input: LinkLeaseInput, context: Context): void {
    for (const effect of this.#leases.step({ nowUs: context.nowUs(), ...input })) {
      context.effect(() => this.#perform(effect));
    }
  }

  #perform({ type, peer }: LinkLeaseEffect): void {
    const { peers, links, needs, view } = this.#dependencies;
    if (type === 'open') {
      view.linkProblemByPeer.delete(peer);
      return peers.open(peer);
    }
    if (!needs.mayLackLinks) return;
    if (type === 'close') peers.close(peer);
    else links.send(peer, { from: KEEP_LINK_ACTOR_PATH, to: KEEP_LINK_ACTOR_PATH });
  }
}
