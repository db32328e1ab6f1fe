/** An agent ignores a request's fields that it does not know, so ask it before sending a new one. */
import type { MigrateOptions } from '../../api.ts';
import type { PlanGoal } from '../../ports/placement.ts';
import { DwcpError } from '../../util/errors.ts';

/** The options of a migration that 0.4.0 obeys, so that nobody needs to ask for them. */
const OPTIONS_OF_EVERY_AGENT: readonly string[] = [
  ...['to', 'maxDowntimeMs', 'maxDowntimeCeilingMs', 'throttlePercentMax', 'allowPostcopy'],
  ...['maxBandwidth', 'verify', 'profile', 'disks', 'diskChoices', 'overwriteDisks', 'hold'],
  ...['cutoverAt', 'holdIntervalMs', 'sharedRam', 'ignoreRules'],
];

/** Rejects if `agent` would ignore one of the options. */
export async function refuseIgnoredOptions(
  options: MigrateOptions,
  agent: string,
  listKnownOptions: () => Promise<{ readonly names: readonly string[] }>,
): Promise<void> {
  const newOptions = Object.entries(options)
    .filter(([name, value]) => value !== undefined && !OPTIONS_OF_EVERY_AGENT.includes(name))
    .map(([name]) => name);
  if (newOptions.length === 0) return;
  const { names: known } = await listKnownOptions();
  refuseIfAny(
    newOptions.filter((name) => !known.includes(name)),
    agent,
  );
}

/** Throws if an agent that is too old has left an option out of the proposed plan's goal. */
export function refuseIgnoredPlanOptions(asked: PlanGoal, proposed: PlanGoal): void {
  const names = [
    'maxDowntimeMs',
    'maxDowntimeCeilingMs',
    'throttlePercentMax',
    'allowPostcopy',
    'includesStopped',
  ] as const;
  refuseIfAny(
    names.filter((name) => asked[name] !== undefined && proposed[name] === undefined),
    'the agent',
  );
}

function refuseIfAny(ignored: readonly string[], agent: string): void {
  if (ignored.length === 0) return;
  throw new DwcpError('ERR_DWCP_PROTOCOL', `${agent} lacks the option ${ignored.join(', ')}`, {
    hint: 'Upgrade that agent, or omit the option.',
  });
}
