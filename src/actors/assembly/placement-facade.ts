/** The placement API for embedders and the agent's admin service. */
import type {
  GroupMoves,
  HostVerdict,
  Maintenance,
  PeerForecast,
  Placement,
  Plan,
  PlanGoal,
  VmRules,
} from '../../ports/placement.ts';
import { PlacementChecker } from '../../protocols/placement/checker.ts';
import type { Cluster } from '../../protocols/placement/cluster.ts';
import { unknownVmError } from '../../protocols/placement/unknown-vm.ts';
import { rankHosts } from '../../protocols/placement/verdicts.ts';
import { operatorName } from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import type { PendingCalls } from '../../util/pending-calls.ts';
import type { LinkForecasts } from '../placement/link-forecasts.ts';
import type { SpawnedPlacement } from '../placement/spawn.ts';
import type { NodeCommands } from './commands.ts';
import type { SpawnedNode } from './spawn.ts';

export function maintenanceFacade(commands: NodeCommands, calls: PendingCalls): Maintenance {
  return {
    drain: (host) => calls.begin((done) => commands.setDrained(host, true, done)),
    reopen: (host) => calls.begin((done) => commands.setDrained(host, false, done)),
    prepareShutdown: (options = {}) =>
      calls.begin((done) => commands.prepareShutdown(options, done)),
  };
}

export class PlacementFacade implements Placement {
  readonly #placement: SpawnedPlacement;
  readonly #commands: NodeCommands;
  readonly #calls: PendingCalls;
  readonly #forecasts: LinkForecasts;

  constructor({ placement, commands }: SpawnedNode, forecasts: LinkForecasts, calls: PendingCalls) {
    this.#placement = placement;
    this.#commands = commands;
    this.#forecasts = forecasts;
    this.#calls = calls;
    placement.rates.forecasts = () => forecasts.list();
  }

  propose(goal: PlanGoal): Promise<Plan> {
    return this.#calls.begin((done) => this.#commands.proposePlan(goal, done));
  }

  async explain(vm: string): Promise<readonly HostVerdict[]> {
    const cluster = await this.#surveyCluster();
    const checker = new PlacementChecker(cluster);
    const index = checker.vm(vm);
    if (index === undefined) throw unknownVmError(vm, cluster.unresponsiveHosts);
    return rankHosts(index, checker, cluster);
  }

  async moves(): Promise<GroupMoves> {
    const { hosts, unresponsiveHosts } = await this.#surveyCluster();
    const migrations = hosts
      .flatMap((host) => host.moves)
      .map(({ profile: _, ...migration }) => migration);
    return { moves: migrations.sort((a, b) => b.ageMs - a.ageMs), silent: unresponsiveHosts };
  }

  attribute(migrationId: string, operator: string): void {
    const name = validateInput(operatorName, 'the operator', operator);
    this.#placement.history.recordRequester(migrationId, { operator: name, planId: null });
  }

  run(planId: string, operator: string): Promise<Plan> {
    return this.#calls.begin((done) => this.#commands.runPlan(planId, operator, done));
  }

  cutover(planId: string): Promise<Plan> {
    return this.#calls.begin((done) => this.#commands.cutoverPlan(planId, done));
  }

  stop(planId: string): Promise<Plan> {
    return this.#calls.begin((done) => this.#commands.stopPlan(planId, done));
  }

  plans(): readonly Plan[] {
    return this.#commands.plans();
  }

  setRules(vm: string, rules: VmRules | null): Promise<void> {
    return this.#calls.begin((done) => this.#commands.setRules(vm, rules, done));
  }

  rules(): ReadonlyMap<string, VmRules> {
    return this.#placement.rules.all();
  }

  forecasts(): readonly PeerForecast[] {
    return this.#forecasts.list();
  }

  #surveyCluster(): Promise<Cluster> {
    return this.#calls.begin((done) => this.#commands.surveyCluster(done));
  }
}
