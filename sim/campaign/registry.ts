import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { DwcpError } from '../../src/util/errors.ts';
import { byzantineScenario } from '../scenarios/byzantine.ts';
import { clusterScenario } from '../scenarios/cluster.ts';
import { erasScenario } from '../scenarios/eras.ts';
import { fleetScenario } from '../scenarios/fleet.ts';
import { migrationScenario } from '../scenarios/migration.ts';
import { raftScenario } from '../scenarios/raft.ts';
import { rdmaScenario } from '../scenarios/rdma.ts';
import { correctRegister, registerScenario } from '../scenarios/register.ts';
import type { Scenario } from '../world/scenario.ts';

/** Scenarios of different clients live in one list. */
// biome-ignore lint/suspicious/noExplicitAny: the clients' input differs per scenario.
export type AnyScenario = Scenario<any, any>;

export const scenarios: ReadonlyMap<string, AnyScenario> = new Map<string, AnyScenario>(
  [
    registerScenario(correctRegister),
    raftScenario(),
    clusterScenario(),
    migrationScenario({ hasDisk: 'drawn', hasSharedRam: 'drawn', hasBadRecords: true }),
    rdmaScenario(),
    byzantineScenario(),
    erasScenario(),
    fleetScenario(),
  ].map((scenario) => [scenario.name, scenario]),
);

/** Seen from dist/sim/campaign. */
const PACKAGE = new URL('../../../', import.meta.url);

/** A name of ours, or the path of a module that exports `scenario`: from here, or else in this package, as an example. */
export async function loadScenario(name: string): Promise<AnyScenario> {
  const known = scenarios.get(name);
  if (known !== undefined) return known;
  if (!/[/\\]|\.[cm]?js$/.test(name)) throw unknownScenario(name);
  let module: { readonly scenario?: AnyScenario };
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
  if (typeof scenario?.boot !== 'function') {
    throw new DwcpError('ERR_DWCP_USAGE', `${name} exports no "scenario" with a boot function`, {
      hint: 'docs/simulation.md has a whole one.',
    });
  }
  return scenario;
}

function unknownScenario(name: string): DwcpError {
  return new DwcpError('ERR_DWCP_USAGE', `no scenario "${name}"`, {
    hint: `There are: ${[...scenarios.keys()].join(', ')}; or give the path of a module.`,
  });
}
