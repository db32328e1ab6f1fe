/** The flags of one node: its own rules, the group's roll-outs, and the protocol that keeps the roll-outs. */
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
import { RolloutCore } from '../../protocols/rollout/core.ts';
import { evaluate } from '../../protocols/rollout/evaluation.ts';
import { includes, isOpen, percentOf } from '../../protocols/rollout/rollout.ts';
import { judge } from '../../protocols/rollout/verdict.ts';
import { type Completion, DwcpError, failed } from '../../util/errors.ts';
import { accept } from '../../util/input/form.ts';
import { operatorName } from '../../util/input/name.ts';
import type { OpenCalls } from '../../util/open-calls.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { Protocol, ProtocolParts } from '../protocols.ts';
import type { PeerNews } from '../router.ts';
import { type RolloutMessage, rolloutActor, trustsPeers } from './actor.ts';
import { acceptOrder, acceptRules } from './forms.ts';

export class NodeFlags {
  readonly protocol: Protocol = {
    prefix: 'rollout',
    spawn: (host, parts) => this.#spawn(host, parts),
  };
  readonly #self: string;
  readonly #core: RolloutCore;
  #rules: FlagRules = {};
  #parts: ProtocolParts | null = null;
  #actor: ActorRef<RolloutMessage> | null = null;

  constructor(self: string) {
    this.#self = self;
    this.#core = new RolloutCore(self);
  }

  /** What an embedder holds; `calls` ends the open orders when the node stops. */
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
    const isRetreat = order.type === 'abort' || order.type === 'clear';
    if (!isRetreat && this.#parts !== null && !trustsPeers(this.#parts)) {
      const hint = 'Set the flag on each host, in its flagsFile.';
      return done(
        failed(new DwcpError('ERR_DWCP_UNSUPPORTED', 'a pbft group has no roll-outs', { hint })),
      );
    }
    if (this.#actor?.tell({ type: 'order', order, operator, done }) === 'accepted') return;
    done(failed(new DwcpError('ERR_DWCP_CLOSED', `node "${this.#self}" takes no order now`)));
  }

  #spawn(host: ActorHost, parts: ProtocolParts): ActorRef<PeerNews> {
    const { flags: choices, events$ } = parts.view;
    this.#parts = parts;
    choices.isOn = (flag) => this.#valueOf(flag).value;
    this.#actor = host.spawn(rolloutActor(this.#core, parts));
    events$.subscribe((event) => {
      if (event.type !== 'migration') return;
      for (const moved of choices.evidenceIn(event.status)) this.#actor?.tell(moved);
    });
    return this.#actor;
  }

  #valueOf(flag: Flag): FlagValue {
    return evaluate(flag, this.#self, this.#rules[flag] ?? {}, this.#core.rolloutOf(flag));
  }

  #rolloutOf(flag: Flag): RolloutStatus | null {
    const rollout = this.#core.rolloutOf(flag);
    if (rollout === null) return null;
    const { terms, phase, moves, decisions } = rollout;
    const hosts = this.#parts?.group.hosts().filter((host) => includes(rollout, host)) ?? [];
    const evidence = isOpen(rollout) ? judge(moves, terms).reason : null;
    return { phase, percent: percentOf(rollout), hosts, evidence, ...terms, decisions };
  }
}
