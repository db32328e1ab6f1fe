/**
 * Runs the SWIM failure detector, which tracks whether each host of the cluster is alive, suspect
 * or dead as seen from this host.
 */
import { INCARNATIONS_PER_BOOT } from '../../protocols/membership/incarnation.ts';
import { Membership } from '../../protocols/membership/membership.ts';
import { Rings } from '../../protocols/membership/rings.ts';
import type {
  MembershipEffect,
  MembershipInput,
  MembershipTimer,
} from '../../protocols/membership/types.ts';
import type { ActorContext } from '../host/system.ts';
import type { Protocol, ProtocolParts } from '../protocols.ts';
import type { PeerNews } from '../router.ts';
import { type HostsNews, spawnBody } from './actor-body.ts';
import { decodeMembership, encodeMembership } from './wire.ts';

type MembershipNews =
  | PeerNews
  | HostsNews
  | { readonly type: 'renewed' }
  | { readonly type: 'timer'; readonly timer: MembershipTimer };

type Context = ActorContext<MembershipNews>;

export const membershipProtocol: Protocol = {
  prefix: 'membership',
  spawn: (host, parts) => {
    const actor = spawnBody<MembershipNews>(
      host,
      'membership',
      parts.group,
      () => new MembershipActor(parts),
    );
    parts.notary.onRenewed(() => actor.tell({ type: 'renewed' }));
    return actor;
  },
};

class MembershipActor {
  readonly #parts: ProtocolParts;
  readonly #core: Membership;

  constructor(parts: ProtocolParts) {
    const { self, random, group, notary } = parts;
    this.#parts = parts;
    this.#core = new Membership({
      self,
      notary,
      incarnation: group.bootCount * INCARNATIONS_PER_BOOT,
      random: random.stream('membership'),
    });
  }

  receive(news: MembershipNews, context: Context): void {
    const input = this.#inputOf(news);
    if (input === null) return;
    for (const effect of this.#core.step({ ...input, nowUs: context.nowUs() })) {
      this.#perform(effect, context);
    }
  }

  #inputOf(news: MembershipNews): WithoutTime<MembershipInput> | null {
    switch (news.type) {
      case 'hosts': {
        const hosts = this.#parts.group.hosts();
        this.#parts.view.membersAre(hosts);
        return { type: 'hosts', rings: new Rings(hosts) };
      }
      case 'renewed':
      case 'timer':
        return news;
      case 'linkUp':
      case 'linkDown':
        return { type: news.type, peer: news.peer };
      case 'envelope': {
        const message = decodeMembership(news.envelope.body ?? new Uint8Array());
        return message === null ? null : { type: 'heard', from: news.peer, message };
      }
    }
  }

  #perform(effect: MembershipEffect, context: Context): void {
    switch (effect.type) {
      case 'send': {
        const { to, message } = effect;
        return context.effect(() => this.#parts.send(to, encodeMembership(message)));
      }
      case 'setTimer': {
        const { timer, atUs } = effect;
        return context.setTimer(timer, atUs, { type: 'timer', timer });
      }
      case 'changed':
        return this.#parts.view.showMember(effect.member, effect.health);
      case 'neighbours':
        return this.#parts.group.neighboursAre(effect.hosts);
    }
  }
}

type WithoutTime<T> = T extends unknown ? Omit<T, 'nowUs'> : never;
