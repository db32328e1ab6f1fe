/** `node.placement`. Each command checks its input and asks the placement actor. */

import type { Placement } from '../../ports/placement.ts';
import { PlacementChecker } from '../../protocols/placement/checker.ts';
import type { Cluster } from '../../protocols/placement/cluster.ts';
import { unknownVmError } from '../../protocols/placement/unknown-vm.ts';
import { rankHosts } from '../../protocols/placement/verdicts.ts';
import { refuseUnknownOptions } from '../../util/input/options.ts';
import { operatorName } from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import type { ActorCalls } from '../ask.ts';
import type { ClusterEvents } from '../events/cluster-events.ts';
import { validateGuestName } from '../options/accept.ts';
import { validate } from '../schemas.ts';
import type { LinkForecasts } from './link-forecasts.ts';
import { storeRules } from './rules-json.ts';
import { goalSchema } from './schemas.ts';
import type { SpawnedPlacement } from './spawn.ts';

const GOAL_HINT = 'See the options of a plan with: dwcp evacuate --help';

export function placementFacade(
  { actor, plans, rules, rates }: SpawnedPlacement,
  forecasts: LinkForecasts,
  events: ClusterEvents,
  calls: ActorCalls,
): Placement {
  rates.forecasts = () => forecasts.list();
  const survey = (): Promise<Cluster> => calls.ask(actor, (done) => ({ type: 'survey', done }));
  return {
    propose: (goal) =>
      calls.ask(actor, (done) => {
        refuseUnknownOptions(goal, Object.keys(goalSchema.shape));
        return { type: 'propose', goal: validate(goalSchema, goal, 'the goal', GOAL_HINT), done };
      }),
    run: (planId, operator) =>
      calls.ask(actor, (done) => ({
        type: 'run',
        planId,
        operator: validateInput(operatorName, 'the operator', operator),
        done,
      })),
    cutover: (planId) => calls.ask(actor, (done) => ({ type: 'cutover', planId, done })),
    stop: (planId) => calls.ask(actor, (done) => ({ type: 'stop', planId, done })),
    plans: () => plans.displayedPlans(),
    explain: async (vm) => {
      const cluster = await survey();
      const checker = new PlacementChecker(cluster);
      const index = checker.vm(vm);
      if (index === undefined) throw unknownVmError(vm, cluster.unresponsiveHosts);
      return rankHosts(index, checker, cluster);
    },
    moves: async () => {
      const { hosts, unresponsiveHosts } = await survey();
      const reported = hosts.flatMap((host) => host.moves);
      return { moves: events.moves(reported), silent: unresponsiveHosts };
    },
    attribute: (migrationId, operator, via = 'program') => {
      const name = validateInput(operatorName, 'the operator', operator);
      events.causes.attributeMigration(migrationId, { via, by: name });
    },
    setRules: (vm, submitted) =>
      calls.begin((done) => storeRules(rules, validateGuestName(vm), submitted, done)),
    rules: () => rules.all(),
    forecasts: () => forecasts.list(),
  };
}
