/** Spawns the placement actor and connects it to the rest of the node. */
import type { StartNodeOptions } from '../../api.ts';
import type { MigrateOptions } from '../../ports/migration.ts';
import { NO_HOST_LIMITS, NO_RULES, type VmRules } from '../../ports/placement.ts';
import type { Cluster } from '../../protocols/placement/cluster.ts';
import { hasBindingRules, ruleRefusalOf } from '../../protocols/placement/manual-migration.ts';
import { PlanTable } from '../../protocols/placement/plans/plan-table.ts';
import { type Completion, failed, succeeded } from '../../util/errors.ts';
import { tellCommand } from '../ask.ts';
import { Shelf, type ShelfDependencies } from '../consensus/shelf.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { PeerLinks, Router } from '../router.ts';
import type { HostCapacity } from './capacity-gauge.ts';
import { cachedCapacityReader } from './capacity-gauge.ts';
import { Drains } from './drains.ts';
import { LinkRates } from './link-rates.ts';
import { MigrationHistory } from './migration-history.ts';
import { buildOwnHostFacts, type OwnFactsDependencies } from './own-facts.ts';
import { type PlacementActorMessage, type PlacementOptions, placementActor } from './placement.ts';
import { RULES_DOCUMENT_KIND } from './rules-json.ts';

export interface PlacementDependencies
  extends Pick<OwnFactsDependencies, 'self' | 'labels'>,
    Pick<
      PlacementOptions,
      'node' | 'ownership' | 'view' | 'random' | 'storage' | 'solver' | 'wallMs' | 'stoppedVms'
    >,
    Pick<ShelfDependencies, 'applied'> {
  readonly options: Pick<StartNodeOptions, 'placement'>;
  /** Lists the current peers, which may change while the node runs. */
  readonly peers: { list(): readonly { readonly id: string }[] };
  readonly capacity: () => HostCapacity;
  readonly links: PeerLinks;
  readonly router: Router;
}

export interface SpawnedPlacement {
  readonly actor: ActorRef<PlacementActorMessage>;
  readonly ownFacts: PlacementOptions['ownFacts'];
  /** Unlike the message `survey`, it opens no links in a large cluster. */
  readonly surveyLinkedHosts: (done: Completion<Cluster>) => void;
  readonly plans: PlanTable;
  readonly rules: Shelf<VmRules>;
  readonly drains: Drains;
  readonly rates: LinkRates;
}

const PLACEMENT_ROUTE_PREFIX = 'placement';

export function spawnPlacement(
  host: ActorHost,
  dependencies: PlacementDependencies,
): SpawnedPlacement {
  const { peers, links, router, options } = dependencies;
  const plans = new PlanTable();
  const rules = new Shelf(dependencies, RULES_DOCUMENT_KIND);
  const drains = new Drains(dependencies);
  dependencies.view.isDrained = (name) => drains.has(name);
  const history = new MigrationHistory();
  const rates = new LinkRates(dependencies.view, history);
  const limits = { ...NO_HOST_LIMITS, ...options.placement };
  const readCapacity = cachedCapacityReader(dependencies.view, dependencies.capacity);
  const { probe } = dependencies.capacity();
  const ownFactsDependencies = {
    ...dependencies,
    limits,
    plans,
    history,
    rates,
    readCapacity,
    probe,
  };
  const ownFacts = (nowUs: number) => buildOwnHostFacts(ownFactsDependencies, nowUs);
  // The configuration may still list a host that was removed or replaced.
  const isMember = (id: string): boolean =>
    dependencies.applied.machine.hosts.has(id) || dependencies.view.links.has(id);
  const actor = host.spawn(
    placementActor({
      ...dependencies,
      plans,
      probe,
      rules: () => rules.all(),
      drains,
      history,
      peers: () => peers.list().flatMap(({ id }) => (isMember(id) ? id : [])),
      ownFacts,
      send: (peer, body) =>
        links.send(peer, { from: PLACEMENT_ROUTE_PREFIX, to: PLACEMENT_ROUTE_PREFIX, body }),
    }),
  );
  router.register(PLACEMENT_ROUTE_PREFIX, actor, 'lose');
  const surveyLinkedHosts = (done: Completion<Cluster>): void =>
    tellCommand(dependencies.self, actor, { type: 'survey', done }, done);
  return { actor, ownFacts, surveyLinkedHosts, plans, rules, drains, rates };
}

/** Fails if the VM's rules forbid the migration. Without rules to obey, it completes at once. */
export function checkRules(
  self: string,
  { actor, rules }: SpawnedPlacement,
  vm: string,
  { to, ignoreRules }: MigrateOptions,
  done: Completion<void>,
): void {
  if (ignoreRules || !hasBindingRules(rules.get(vm) ?? NO_RULES)) return done(succeeded(undefined));
  const onSurveyed: Completion<Cluster> = (cluster) => {
    const refusal = cluster.ok ? ruleRefusalOf(vm, to, cluster.value) : cluster.error;
    done(refusal === null ? succeeded(undefined) : failed(refusal));
  };
  tellCommand(self, actor, { type: 'survey', done: onSurveyed }, done);
}
