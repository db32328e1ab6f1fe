/** One host's feature flags, evaluated from its local rules and the cluster's roll-outs. */
import {
  FLAGS,
  type Flag,
  type FlagRules,
  type FlagStatus,
  type Flags,
  type FlagValue,
  type RolloutOrder,
  type RolloutStatus,
} from '../../ports/rollout.ts';
import { evaluate } from '../../protocols/rollout/evaluation.ts';
import { obey } from '../../protocols/rollout/orders.ts';
import { includes, isOpen, percentOf } from '../../protocols/rollout/rollout.ts';
import { judge } from '../../protocols/rollout/verdict.ts';
import { assert } from '../../util/assert.ts';
import type { Completion } from '../../util/errors.ts';
import { accept } from '../../util/input/form.ts';
import { operatorName } from '../../util/input/name.ts';
import type { OpenCalls } from '../../util/open-calls.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { Protocol, ProtocolParts } from '../protocols.ts';
import type { PeerNews } from '../router.ts';
import { rolloutActor } from './actor.ts';
import { acceptOrder, acceptRules } from './forms.ts';
import { Rollouts } from './rollouts.ts';

export class NodeFlags {
  readonly protocol: Protocol = {
    prefix: 'rollout',
    spawn: (host, parts) => this.#spawn(host, parts),
  };
  readonly #self: string;
  #rules: FlagRules = {};
  #parts: ProtocolParts | null = null;
  #rollouts: Rollouts | null = null;

  constructor(self: string) {
    this.#self = self;
  }

  /**
   * Returns the public feature flag API. `calls` fails its pending requests when the host stops.
   */
  face(calls: OpenCalls): Flags {
    return {
      list: () => FLAGS.map((flag) => this.status(flag)),
      setRules: (rules) => {
        this.#rules = acceptRules(rules);
        this.#parts?.log({ audit: 'flags', rules: this.#rules }, 'the rules for flags were set');
      },
      order: (order, operator) =>
        calls.begin((done) =>
          this.order(acceptOrder(order), accept(operatorName, 'the operator', operator), done),
        ),
    };
  }

  status(flag: Flag): FlagStatus {
    return { flag, ...this.#valueOf(flag), rollout: this.#rolloutOf(flag) };
  }

  order(order: RolloutOrder, operator: string, done: Completion<void>): void {
    const [parts, rollouts] = [this.#parts, this.#rollouts];
    assert(parts !== null && rollouts !== null, 'the node has started');
    parts.log({ audit: 'rollout', ...order, by: operator }, 'received a roll-out command');
    const next = () =>
      obey(rollouts.withEvidence(order.flag), { order, operator, hosts: parts.group.hosts() });
    rollouts.change(order.flag, next, done);
  }

  #spawn(host: ActorHost, parts: ProtocolParts): ActorRef<PeerNews> {
    const { flags: choices, events$ } = parts.view;
    this.#parts = parts;
    choices.isOn = (flag) => this.#valueOf(flag).value;
    this.#rollouts = new Rollouts(parts);
    const actor = host.spawn(rolloutActor(this.#rollouts, parts));
    events$.subscribe((event) => {
      if (event.type !== 'migration') return;
      for (const moved of choices.evidenceIn(event.status)) actor.tell(moved);
    });
    return actor;
  }

  #valueOf(flag: Flag): FlagValue {
    return evaluate(flag, this.#self, this.#rules[flag] ?? {}, this.#rollouts?.get(flag) ?? null);
  }

  #rolloutOf(flag: Flag): RolloutStatus | null {
    const rollout = this.#rollouts?.withEvidence(flag) ?? null;
    if (rollout === null) return null;
    const { terms, phase, moves, decisions } = rollout;
    const hosts = this.#parts?.group.hosts().filter((host) => includes(rollout, host)) ?? [];
    const evidence = isOpen(rollout) ? judge(moves, terms).reason : null;
    return { phase, percent: percentOf(rollout), hosts, evidence, ...terms, decisions };
  }
}
