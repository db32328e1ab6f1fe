import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { checkout } from '../../src/util/checkout.ts';
import { DwcpError } from '../../src/util/errors.ts';
import type { ClusterScenario } from '../embedder/options.ts';
import { correctRegister, registerScenario } from '../scenarios/register.ts';
import type { Scenario } from '../world/scenario.ts';

/** A scenario with any client input and output, so that all scenarios fit in one list. */
// biome-ignore lint/suspicious/noExplicitAny: the clients' input differs per scenario.
export type AnyScenario = Scenario<any, any>;

/** The options with which campaigns run scenario `migration`. */
export const EVERY_GUEST = {
  hasDisk: 'drawn',
  hasSharedRam: 'drawn',
  hasTrustedNetwork: 'drawn',
  hasBadRecords: true,
  hasQemuFaults: true,
  hasPostcopy: true,
  hasThrottle: 'drawn',
  hasHolds: 'drawn',
  hasDamagedRam: true,
} as const;

/** A thread loads only its own scenario, because the modules of whole agents take most of a second. */
const scenarios = new Map<string, () => Promise<AnyScenario>>([
  ['register', async () => registerScenario(correctRegister)],
  ['raft', async () => (await import('../scenarios/raft.ts')).raftScenario()],
  ['cluster', async () => (await import('../scenarios/cluster.ts')).clusterScenario()],
  [
    'migration',
    async () => (await import('../scenarios/migration.ts')).migrationScenario(EVERY_GUEST),
  ],
  ['rdma', async () => (await import('../scenarios/rdma.ts')).rdmaScenario()],
  ['byzantine', async () => (await import('../scenarios/byzantine.ts')).byzantineScenario()],
  ['eras', async () => (await import('../scenarios/eras.ts')).erasScenario()],
  ['operations', async () => (await import('../scenarios/operations.ts')).operationsScenario()],
  ['failover', async () => (await import('../scenarios/failover.ts')).failoverScenario()],
  ['fleet', async () => (await import('../scenarios/fleet.ts')).fleetScenario()],
]);

export function loadScenarios(): Promise<readonly AnyScenario[]> {
  return Promise.all([...scenarios.values()].map((load) => load()));
}

const PACKAGE = pathToFileURL(`${checkout}/`);

/**
 * Loads a built-in scenario by name, or a module that exports `scenario`. A path is resolved
 * against the working directory first, then against this package, which contains examples.
 */
export async function loadScenario(name: string): Promise<AnyScenario> {
  const known = scenarios.get(name);
  if (known !== undefined) return known();
  if (!/[/\\]|\.[cm]?js$/.test(name)) throw unknownScenario(name);
  let module: { readonly scenario?: AnyScenario | ClusterScenario };
  try {
    const path = resolve(name);
    const place = existsSync(path) ? pathToFileURL(path) : new URL(name, PACKAGE);
    module = (await import(place.href)) as typeof module;
  } catch (cause) {
    throw new DwcpError('ERR_DWCP_USAGE', `cannot load ${name}: ${String(cause)}`, {
      cause,
      hint: 'Name a JavaScript module that exports "scenario".',
    });
  }
  const { scenario } = module;
  if (typeof (scenario as ClusterScenario | undefined)?.agent === 'function') {
    const cluster = scenario as ClusterScenario;
    (await import('../embedder/options.ts')).checkOptionNames(cluster);
    return (await import('../embedder/scenario.ts')).clusterScenario(cluster);
  }
  if (typeof (scenario as AnyScenario | undefined)?.boot !== 'function') {
    throw new DwcpError(
      'ERR_DWCP_USAGE',
      `${name} exports no "scenario" with a boot function or an agent`,
      {
        hint: 'docs/programming/simulation.md has a complete example.',
      },
    );
  }
  return scenario as AnyScenario;
}

function unknownScenario(name: string): DwcpError {
  return new DwcpError('ERR_DWCP_USAGE', `no scenario "${name}"`, {
    hint: `There are: ${[...scenarios.keys()].join(', ')}; or give the path of a module.`,
  });
}
