/**
 * Runs the SWIM failure detector, which tracks whether each host of the cluster is alive, suspect
 * or dead as seen from this host.
 */
import { INCARNATIONS_PER_BOOT } from '../../protocols/membership/incarnation.ts';
import { Membership } from '../../protocols/membership/membership.ts';
import { GossipRings } from '../../protocols/membership/rings.ts';
import type {
  MembershipEffect,
  MembershipInput,
  MembershipTimer,
} from '../../protocols/membership/types.ts';
import type { ActorContext } from '../host/system.ts';
import type { PeerProtocol, ProtocolDependencies } from '../protocols.ts';
import type { PeerEvent } from '../router.ts';
import { type HostsChangedMessage, spawnHostWatchingActor } from './actor-body.ts';
import { decodeMembership, encodeMembership } from './wire.ts';

type MembershipActorMessage =
  | PeerEvent
  | HostsChangedMessage
  | { readonly type: 'renewed' }
  | { readonly type: 'timer'; readonly timer: MembershipTimer };

type Context = ActorContext<MembershipActorMessage>;

export const membershipProtocol: PeerProtocol = {
  routePrefix: 'membership',
  spawn: (host, dependencies) => {
    const actor = spawnHostWatchingActor<MembershipActorMessage>(
      host,
      'membership',
      dependencies.group,
      () => new MembershipActor(dependencies),
    );
    dependencies.hostSigner.onRenewed(() => actor.tell({ type: 'renewed' }));
    return actor;
  },
};

class MembershipActor {
  readonly #dependencies: ProtocolDependencies;
  readonly #core: Membership;

  constructor(dependencies: ProtocolDependencies) {
    const { self, random, group, hostSigner } = dependencies;
    this.#dependencies = dependencies;
    this.#core = new Membership({
      self,
      hostSigner,
      incarnation: group.bootCount * INCARNATIONS_PER_BOOT,
      random: random.stream('membership'),
    });
  }

  receive(message: MembershipActorMessage, context: Context): void {
    const input = this.#inputOf(message);
    if (input === null) return;
    for (const effect of this.#core.step({ nowUs: context.nowUs(), ...input })) {
      this.#perform(effect, context);
    }
  }

  #inputOf(event: MembershipActorMessage): WithoutTime<MembershipInput> | null {
    switch (event.type) {
      case 'hosts': {
        const hosts = this.#dependencies.group.hosts();
        this.#dependencies.view.pruneHostHealth(hosts);
        return { type: 'hosts', rings: new GossipRings(hosts) };
      }
      case 'renewed':
      case 'timer':
        return event;
      case 'linkUp':
      case 'linkDown':
        return { type: event.type, peer: event.peer };
      case 'envelope': {
        const message = decodeMembership(event.envelope.body ?? new Uint8Array());
        return message === null ? null : { type: 'received', from: event.peer, message };
      }
    }
  }

  #perform(effect: MembershipEffect, context: Context): void {
    switch (effect.type) {
      case 'send': {
        const { to, message } = effect;
        return context.effect(() => this.#dependencies.send(to, encodeMembership(message)));
      }
      case 'setTimer': {
        const { timer, atUs } = effect;
        return context.setTimer(timer, atUs, { type: 'timer', timer });
      }
      case 'changed':
        return this.#dependencies.view.setMemberHealth(effect.member, effect.health);
      case 'neighbours':
        return this.#dependencies.group.setNeighbours(effect.hosts);
    }
  }
}

type WithoutTime<T> = T extends unknown ? Omit<T, 'nowUs'> : never;
