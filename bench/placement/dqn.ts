/**
 * A small deep Q-network (Mnih et al., 2015) as a contender for placement. An episode visits each VM once, largest first; an
 * action is a legal host, and the reward is the cost that the move saves. The network is trained on the very instance that it
 * is judged on, which favours it.
 */
import { PlacementEvaluator } from '../../src/protocols/placement/evaluator.ts';
import type { PlacementModel } from '../../src/protocols/placement/problem.ts';
import { assert } from '../../src/util/assert.ts';
import { type SeededRandomStream, seededRandomStream } from '../../src/util/seeded-stream.ts';
import { Layer } from './layer.ts';

const FEATURES = 5;
const HIDDEN = 16;
const DISCOUNT = 0.9;
const RATE = 0.003;
const REPLAY_MAX = 5_000;
const BATCH = 16;
const LEARN_EVERY = 4;
const TARGET_EVERY = 500;

interface Action {
  readonly host: number;
  readonly reward: number;
  readonly features: readonly number[];
}

interface Transition {
  readonly action: Action;
  /** Empty at the end of an episode. */
  readonly next: readonly Action[];
}

class QNetwork {
  readonly inner: Layer;
  readonly outer: Layer;

  constructor(chance: SeededRandomStream) {
    this.inner = new Layer(FEATURES, HIDDEN, chance);
    this.outer = new Layer(HIDDEN, 1, chance);
  }

  value(action: Action): number {
    return this.outer.forward(this.#hidden(action))[0] ?? 0;
  }

  best(actions: readonly Action[]): Action | undefined {
    const values = actions.map((action) => this.value(action));
    return actions[values.indexOf(Math.max(...values))];
  }

  /** One gradient step on the Huber loss, towards the values that the target network predicts. */
  learn(batch: readonly Transition[], target: QNetwork): void {
    for (const { action, next } of batch) {
      const future = next.length === 0 ? 0 : Math.max(...next.map((each) => target.value(each)));
      const error = this.value(action) - action.reward - DISCOUNT * future;
      const hidden = this.#hidden(action);
      const slopes = this.outer.backward(hidden, [Math.max(-1, Math.min(1, error))]);
      this.inner.backward(
        action.features,
        slopes.map((slope, at) => (hidden[at] === 0 ? 0 : slope)),
      );
    }
    for (const layer of [this.inner, this.outer]) layer.learn(RATE);
  }

  #hidden({ features }: Action): readonly number[] {
    return this.inner.forward(features).map((value) => Math.max(0, value));
  }
}

/**
 * Trains for `steps` decisions, and returns the lowest cost that the greedy policy reached after
 * any episode.
 */
export function dqnCost(problem: PlacementModel, seed: number, steps: number): number {
  const chance = seededRandomStream(seed);
  const [network, target] = [new QNetwork(chance), new QNetwork(chance)];
  const replay: Transition[] = [];
  let [step, least] = [0, Number.POSITIVE_INFINITY];
  const explore = (actions: readonly Action[]): Action | undefined => {
    const isRandom = chance.below(1_000) < 300 * (1 - step / steps);
    return isRandom ? actions[chance.below(actions.length)] : network.best(actions);
  };
  const remember = (transition: Transition): void => {
    replay[step % REPLAY_MAX] = transition;
    if (step % TARGET_EVERY === 0) {
      target.inner.copyFrom(network.inner);
      target.outer.copyFrom(network.outer);
    }
    step += 1;
    if (step % LEARN_EVERY !== 0) return;
    const draw = (): Transition => replay[chance.below(replay.length)] ?? transition;
    network.learn(Array.from({ length: BATCH }, draw), target);
  };
  while (step < steps) {
    episode(problem, explore, remember);
    least = Math.min(
      least,
      episode(problem, (actions) => network.best(actions)),
    );
  }
  return least;
}

function episode(
  problem: PlacementModel,
  choose: (actions: readonly Action[]) => Action | undefined,
  remember?: (transition: Transition) => void,
): number {
  const evaluator = new PlacementEvaluator(problem);
  const size = (vm: number): number => problem.vms[vm]?.needs[0] ?? 0;
  const order = [...problem.vms.keys()].sort((a, b) => size(b) - size(a));
  const unit = Math.max(1, evaluator.cost / order.length);
  let action: Action | undefined;
  for (const [at, vm] of order.entries()) {
    const next = actionsOf(evaluator, vm, { unit, progress: at / order.length });
    if (action !== undefined) remember?.({ action, next });
    action = choose(next);
    assert(action !== undefined, 'staying is always legal');
    evaluator.move(vm, action.host);
  }
  assert(action !== undefined, 'an instance has VMs');
  remember?.({ action, next: [] });
  return evaluator.cost;
}

function actionsOf(
  evaluator: PlacementEvaluator,
  vm: number,
  { unit, progress }: { readonly unit: number; readonly progress: number },
): readonly Action[] {
  const { cost, loads, problem } = evaluator;
  const here = evaluator.hostOf(vm);
  const overload = (host: number): number => {
    const { overloadThresholds = [], capacity = [] } = problem.hosts[host] ?? {};
    return Math.max(
      ...overloadThresholds.map(
        (level, at) => (loads.load(host, at) - level) / (capacity[at] || 1),
      ),
    );
  };
  return [...problem.hosts.keys()].flatMap((host) => {
    if (host !== here && !evaluator.mayFit(vm, host)) return [];
    evaluator.move(vm, host);
    const reward = (cost - evaluator.cost) / unit;
    const features = [reward, overload(host), overload(here), Number(host === here), progress];
    const isLegal = evaluator.violationCount === 0;
    evaluator.move(vm, here);
    return isLegal ? [{ host, reward, features }] : [];
  });
}
