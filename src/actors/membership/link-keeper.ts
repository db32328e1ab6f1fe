/**
 * Opens and closes this host's links on demand. A link stays open while this host needs it (see
 * `link-needs.ts`) or the peer asks to keep it.
 */
import {
  type LeaseEffect,
  type LeaseInput,
  LinkLeases,
} from '../../protocols/membership/link-leases.ts';
import { firstBeatUs } from '../../util/beat.ts';
import type { ActorContext } from '../host/system.ts';
import { lost } from '../link/errors.ts';
import type { PeerLinks, PeerNews } from '../router.ts';
import type { HostsNews } from './actor-body.ts';
import type { LinkNeeds, LinkNeedsParts } from './link-needs.ts';
import { followReferral, referralFor } from './referral.ts';
import { Strangers } from './strangers.ts';

export type KeeperNews =
  | PeerNews
  | HostsNews
  | { readonly type: 'look' }
  /**
   * Opens links to the hosts that the placement planner may migrate VMs to. `onLinked` is called
   * when each of those links is up or has timed out.
   */
  | { readonly type: 'survey'; readonly onLinked: () => void };

export interface KeeperParts extends LinkNeedsParts {
  readonly needs: LinkNeeds;
  readonly links: PeerLinks;
  readonly isPlanning: () => boolean;
  readonly onLooked: () => void;
}

type Context = ActorContext<KeeperNews>;

/**
 * A message to this address asks the peer to keep the link open. It may also carry the address of a
 * voter, for a host that is joining the cluster.
 */
export const KEEP = 'keep';
const LOOK_EVERY_US = 1_000_000;
const SURVEY_LOOK_US = 100_000;

export class LinkKeeper {
  readonly #parts: KeeperParts;
  readonly #leases = new LinkLeases();
  readonly #strangers: Strangers;
  readonly #surveys: (() => void)[] = [];
  /**
   * The peers kept connected for the placement plan in progress. They are picked by free memory,
   * and only once, because the plan's own migrations change those figures.
   */
  #surveyed: readonly string[] | null = null;

  constructor(parts: KeeperParts) {
    this.#parts = parts;
    this.#strangers = new Strangers(parts);
  }

  receive(news: KeeperNews, context: Context): void {
    switch (news.type) {
      case 'linkUp': {
        const linkCall = referralFor(news.peer, this.#parts);
        if (linkCall)
          context.effect(() =>
            this.#parts.links.send(news.peer, { from: KEEP, to: KEEP, linkCall }),
          );
        return this.#step({ type: 'linkUp', peer: news.peer }, context);
      }
      case 'linkDown':
        return this.#step({ type: 'linkDown', peer: news.peer }, context);
      case 'envelope': {
        const { linkCall } = news.envelope;
        if (linkCall) context.effect(() => followReferral(linkCall, this.#parts));
        return this.#step({ type: 'kept', peer: news.peer }, context);
      }
      case 'survey':
        this.#surveys.push(news.onLinked);
        return this.#look(context);
      case 'hosts':
      case 'look':
        return this.#look(context);
    }
  }

  #look(context: Context): void {
    const { needs, peers, view, isPlanning, onLooked } = this.#parts;
    const nowUs = context.nowUs();
    const isDown = (peer: string): boolean => this.#leases.isDown(peer, nowUs);
    const isSurveying = this.#surveys.length > 0;
    this.#surveyed = isSurveying || isPlanning() ? (this.#surveyed ?? needs.surveyed()) : null;
    for (const peer of this.#surveyed ?? []) needs.use(peer);
    const wanted = needs.wanted(nowUs, isDown);
    this.#step({ type: 'look', wanted, open: peers.opened().map(({ id }) => id) }, context);
    context.effect(onLooked);
    for (const peer of this.#strangers.overdue(nowUs)) context.effect(() => peers.forget(peer));
    // Give each unreachable peer an error to show in the status. If the peer is the side that
    // dials, this host never sees a connection error of its own.
    for (const peer of wanted) {
      const isUnexplained = isDown(peer) && !view.links.has(peer) && !view.problems.has(peer);
      if (isUnexplained && peers.isOnDemand(peer))
        view.problems.set(peer, lost(peer, 'no connection could be established'));
    }
    if (isSurveying && [...wanted].every((peer) => view.links.has(peer) || isDown(peer))) {
      for (const onLinked of this.#surveys.splice(0)) context.effect(onLinked);
    }
    const atUs = isSurveying ? nowUs + SURVEY_LOOK_US : firstBeatUs(nowUs, LOOK_EVERY_US);
    context.setTimer('look', atUs, { type: 'look' });
  }

  #step(input: LeaseInput, context: Context): void {
    for (const effect of this.#leases.step({ ...input, nowUs: context.nowUs() })) {
      context.effect(() => this.#perform(effect));
    }
  }

  #perform({ type, peer }: LeaseEffect): void {
    const { peers, links, needs, view } = this.#parts;
    if (type === 'open') {
      view.problems.delete(peer);
      return peers.open(peer);
    }
    // A small cluster keeps all its links open, so there is nothing to do. The exception is a
    // non-voter that knows no leader, because the cluster may have grown without its knowledge.
    if (!peers.isLarge && !needs.isAdrift) return;
    if (type === 'close') peers.close(peer);
    else if (type === 'knock') peers.knock(peer);
    else links.send(peer, { from: KEEP, to: KEEP });
  }
}
