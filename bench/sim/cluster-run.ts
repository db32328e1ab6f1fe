/** The process in which `bench sim` times `simulateCluster` of one release. */
import { register } from 'node:module';
import { pathToFileURL } from 'node:url';
import type * as Sim from '../../sim/index.ts';
import { childPlan, serve } from '../child.ts';

export interface ClusterRunPlan {
  /** The directory of the release. */
  readonly release: string;
  /** A module that exports `scenario`, or null for agents that do nothing. */
  readonly scenario: string | null;
  readonly hosts: number | null;
  readonly simulatedSeconds: number;
}

const plan = childPlan<ClusterRunPlan>();
// The scenario must import the release under test, wherever its file is.
const parentURL = JSON.stringify(pathToFileURL(`${plan.release}/package.json`));
const hook = `export const resolve = (name, context, next) =>
  next(name, name.split('/')[0] === 'dwcp' ? { ...context, parentURL: ${parentURL} } : context);`;
register(`data:text/javascript,${encodeURIComponent(hook)}`);

const functions = {
  /** Simulated seconds per processor second. */
  async run(): Promise<number> {
    const { calmPlan, simulateCluster }: typeof Sim = await import('dwcp/sim' as string);
    const { scenario } =
      plan.scenario === null
        ? { scenario: { hosts: plan.hosts, agent: () => {} } }
        : await import(pathToFileURL(plan.scenario).href);
    const timing = { chaosUs: plan.simulatedSeconds * 1e6 };
    const before = process.cpuUsage();
    const result = await simulateCluster({ ...scenario, seed: 1, plan: calmPlan, timing });
    const { user, system } = process.cpuUsage(before);
    if (result.violation !== null) throw new Error(result.violation.message);
    return (result.simulatedMs * 1000) / (user + system);
  },
};

export type ClusterRunFunctions = typeof functions;
serve(functions);
