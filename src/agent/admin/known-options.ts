/** An agent ignores a request's fields that it does not know, so ask it before sending a new one. */
import type { MigrateOptions } from '../../api.ts';
import type { PlanGoal } from '../../ports/placement.ts';
import { MIGRATE_OPTIONS_OF_0_3_0 } from '../../protocols/compat/migration.ts';
import { DwcpError } from '../../util/errors.ts';

/** Rejects if `agent` would ignore one of the options. */
export async function refuseIgnoredOptions(
  options: MigrateOptions,
  agent: string,
  listKnownOptions: () => Promise<{ readonly names: readonly string[] }>,
): Promise<void> {
  const newOptions = Object.entries(options)
    .filter(([name, value]) => value !== undefined && !MIGRATE_OPTIONS_OF_0_3_0.includes(name))
    .map(([name]) => name);
  if (newOptions.length === 0) return;
  const known = await listKnownOptions().then(({ names }) => names, noneIfCallIsUnknown);
  refuseIfAny(
    newOptions.filter((name) => !known.includes(name)),
    agent,
  );
}

/** Throws if the goal of the proposed plan lacks an option that 0.3.0 does not know. */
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

/** 0.3.0 refuses the call with the first code over gRPC, and with the second between agents. */
function noneIfCallIsUnknown(error: DwcpError): readonly string[] {
  if (error.code === 'ERR_DWCP_PROTOCOL' || error.code === 'ERR_DWCP_USAGE') return [];
  throw error;
}
