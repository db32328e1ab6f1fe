/** The placement API for embedders and the agent's admin service. */
import type {
  GroupMoves,
  HostVerdict,
  PeerForecast,
  Placement,
  Plan,
  PlanGoal,
  VmRules,
} from '../../ports/placement.ts';
import { NO_RULES } from '../../ports/placement.ts';
import type { Solver } from '../../ports/solver.ts';
import type { Cluster } from '../../protocols/placement/cluster.ts';
import { Judge } from '../../protocols/placement/judge.ts';
import { verdicts } from '../../protocols/placement/verdicts.ts';
import { solveWithHighs } from '../../system/highs.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { accept } from '../../util/input/form.ts';
import { guestName, operatorName } from '../../util/input/name.ts';
import type { OpenCalls } from '../../util/open-calls.ts';
import { complete } from '../../util/promised.ts';
import type { Shelf } from '../consensus/shelf.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { LinkForecasts } from './link-forecasts.ts';
import type { LinkRates } from './link-rates.ts';
import type { MoveHistory } from './move-history.ts';
import type { PlacementCommand, PlacementNews } from './placement.ts';
import { type PlanTable, unknownVm } from './plans.ts';
import { parseRules } from './rules-json.ts';
import { checked, goalSchema } from './schemas.ts';
import type { PlacementParts } from './spawn.ts';

export interface SpawnedPlacement {
  readonly actor: ActorRef<PlacementNews>;
  readonly plans: PlanTable;
  readonly rules: Shelf<VmRules>;
  readonly history: MoveHistory;
  readonly rates: LinkRates;
  /** For the actor of defined VMs, which only a node with real hypervisors spawns. */
  readonly host: ActorHost;
  readonly parts: PlacementParts;
}

/** An operator waits for the plan. */
const SOLVE_SECONDS = 5;
const solver: Solver = (model, done) => complete(() => solveWithHighs(model, SOLVE_SECONDS), done);

export class PlacementFace implements Placement {
  readonly #placement: SpawnedPlacement;
  readonly #calls: OpenCalls;
  readonly #forecasts: LinkForecasts;

  constructor(placement: SpawnedPlacement, forecasts: LinkForecasts, calls: OpenCalls) {
    this.#placement = placement;
    this.#forecasts = forecasts;
    this.#calls = calls;
    placement.rates.forecasts = () => forecasts.list();
  }

  propose(goal: PlanGoal): Promise<Plan> {
    const hint = 'See what a plan may aim at with: dwcp evacuate --help';
    return this.#ask<Plan>((done) => {
      return { type: 'propose', goal: checked(goalSchema, goal, 'the goal', hint), solver, done };
    });
  }

  async explain(vm: string): Promise<readonly HostVerdict[]> {
    const cluster = await this.#survey();
    const judge = new Judge(cluster);
    const index = judge.vm(vm);
    if (index === undefined) throw unknownVm(vm, cluster.silent);
    return verdicts(index, judge, cluster);
  }

  async moves(): Promise<GroupMoves> {
    const { hosts, silent } = await this.#survey();
    const moves = hosts.flatMap((host) => host.moves).map(({ profile: _, ...move }) => move);
    return { moves: moves.sort((a, b) => b.ageMs - a.ageMs), silent };
  }

  attribute(migrationId: string, operator: string): void {
    const name = accept(operatorName, 'the operator', operator);
    this.#placement.history.attribute(migrationId, { operator: name, planId: null });
  }

  run(planId: string, operator: string): Promise<Plan> {
    return this.#ask<Plan>((done) => {
      return {
        type: 'run',
        planId,
        operator: accept(operatorName, 'the operator', operator),
        done,
      };
    });
  }

  stop(planId: string): Promise<Plan> {
    return this.#ask<Plan>((done) => ({ type: 'stop', planId, done }));
  }

  plans(): readonly Plan[] {
    return this.#placement.plans.list();
  }

  setRules(vm: string, rules: VmRules | null): Promise<void> {
    return this.#calls.begin<void>((done) => {
      const name = accept(guestName, 'the name of a VM', vm);
      const parsed = parseRules(JSON.stringify(rules ?? NO_RULES));
      const isEmpty = JSON.stringify(parsed) === JSON.stringify(NO_RULES);
      this.#placement.rules.change(name, () => succeeded(isEmpty ? null : parsed), done);
    });
  }

  rules(): ReadonlyMap<string, VmRules> {
    return this.#placement.rules.all();
  }

  forecasts(): readonly PeerForecast[] {
    return this.#forecasts.list();
  }

  #survey(): Promise<Cluster> {
    return this.#ask<Cluster>((done) => ({ type: 'survey', done }));
  }

  #ask<T>(command: (done: Completion<T>) => PlacementCommand): Promise<T> {
    return this.#calls.begin<T>((done) => {
      if (this.#placement.actor.tell(command(done)) === 'accepted') return;
      done(failed(new DwcpError('ERR_DWCP_CLOSED', 'this node does not plan now')));
    });
  }
}
