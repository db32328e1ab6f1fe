/** One host's feature flags, evaluated from its local rules and the cluster's roll-outs. */
import {
  FEATURE_FLAGS,
  type Flag,
  type FlagRules,
  type FlagStatus,
  type Flags,
  type FlagValue,
  type RolloutOrder,
  type RolloutStatus,
} from '../../ports/rollout.ts';
import { evaluateFlag } from '../../protocols/rollout/evaluation.ts';
import { applyOrder } from '../../protocols/rollout/orders.ts';
import { enabledPercentOf, includesHost, isInProgress } from '../../protocols/rollout/rollout.ts';
import { evaluateStep } from '../../protocols/rollout/verdict.ts';
import { assert } from '../../util/assert.ts';
import type { Completion } from '../../util/errors.ts';
import { operatorName } from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import type { PendingCalls } from '../../util/pending-calls.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { PeerProtocol, ProtocolDependencies } from '../protocols.ts';
import type { PeerEvent } from '../router.ts';
import { rolloutActor } from './actor.ts';
import { Rollouts } from './rollouts.ts';
import { parseFlagRules, parseRolloutOrder } from './schemas.ts';

export class NodeFlags {
  readonly protocol: PeerProtocol = {
    routePrefix: 'rollout',
    spawn: (host, dependencies) => this.#spawn(host, dependencies),
  };
  readonly #self: string;
  #rules: FlagRules = {};
  #dependencies: ProtocolDependencies | null = null;
  #rollouts: Rollouts | null = null;

  constructor(self: string) {
    this.#self = self;
  }

  /**
   * Returns the public feature flag API. `calls` fails its pending requests when the host stops.
   */
  createFacade(calls: PendingCalls): Flags {
    return {
      list: () => FEATURE_FLAGS.map((flag) => this.status(flag)),
      setRules: (rules) => {
        this.#rules = parseFlagRules(rules);
        this.#dependencies?.log(
          { audit: 'flags', rules: this.#rules },
          'the rules for flags were set',
        );
      },
      order: (order, operator) =>
        calls.begin((done) =>
          this.order(
            parseRolloutOrder(order),
            validateInput(operatorName, 'the operator', operator),
            done,
          ),
        ),
    };
  }

  status(flag: Flag): FlagStatus {
    return { flag, ...this.#valueOf(flag), rollout: this.#rolloutOf(flag) };
  }

  order(order: RolloutOrder, operator: string, done: Completion<void>): void {
    const [dependencies, rollouts] = [this.#dependencies, this.#rollouts];
    assert(dependencies !== null && rollouts !== null, 'the node has started');
    dependencies.log({ audit: 'rollout', ...order, by: operator }, 'received a roll-out command');
    const next = () =>
      applyOrder(rollouts.getWithMigrationResults(order.flag), {
        order,
        operator,
        hosts: dependencies.group.hosts(),
      });
    rollouts.change(order.flag, next, done);
  }

  #spawn(host: ActorHost, dependencies: ProtocolDependencies): ActorRef<PeerEvent> {
    const { flags: choices, events$ } = dependencies.view;
    this.#dependencies = dependencies;
    choices.isOn = (flag) => this.#valueOf(flag).value;
    this.#rollouts = new Rollouts(dependencies);
    const actor = host.spawn(rolloutActor(this.#rollouts, dependencies));
    events$.subscribe((event) => {
      if (event.type !== 'migration') return;
      for (const evidence of choices.flagResultsOf(event.status)) actor.tell(evidence);
    });
    return actor;
  }

  #valueOf(flag: Flag): FlagValue {
    return evaluateFlag(
      flag,
      this.#self,
      this.#rules[flag] ?? {},
      this.#rollouts?.get(flag) ?? null,
    );
  }

  #rolloutOf(flag: Flag): RolloutStatus | null {
    const rollout = this.#rollouts?.getWithMigrationResults(flag) ?? null;
    if (rollout === null) return null;
    const { terms: parameters, phase, moves: migrations, decisions } = rollout;
    const hosts =
      this.#dependencies?.group.hosts().filter((host) => includesHost(rollout, host)) ?? [];
    const evidence = isInProgress(rollout) ? evaluateStep(migrations, parameters).reason : null;
    return { phase, percent: enabledPercentOf(rollout), hosts, evidence, ...parameters, decisions };
  }
}
