/** Runs a proposed plan and prints each step. The plan continues if the command is interrupted. */
import { setTimeout as delay } from 'node:timers/promises';
import type { AdminClient } from '../agent/admin-client.ts';
import type { Plan } from '../ports/placement.ts';
import { DwcpError } from '../util/errors.ts';

import { shell } from '../util/shell.ts';

import { type JsonOption, printJson, printLine, printNote, printResult } from './output.ts';
import { describeHeldPlan, describeMigrationChange } from './plan-display.ts';

const POLL_INTERVAL_MS = 200;
/** How long to wait for an unreachable agent. An agent resumes its plans after a restart. */
const AGENT_RESTART_TIMEOUT_MS = 60_000;

export async function runAndFollowPlan(
  client: AdminClient,
  options: JsonOption,
  id: string,
): Promise<void> {
  await followPlan(client, options, await client.runPlan(id));
}

/**
 * Follows a plan to its end, or with `--hold` until its copies are made. Throws
 * `ERR_DWCP_PLACEMENT` if the plan ends without having migrated every VM that it should have.
 */
export async function followPlan(
  client: AdminClient,
  options: JsonOption,
  plan: Plan,
): Promise<void> {
  const last = await printPlanUntilIdle(client, options, plan);
  if (last.state === 'ended') requireAllMigrated(last);
  else printResult(options, { plan: last }, describeHeldPlan(last));
}

/** Resolves with the plan once it has ended, or holds its copies for `--hold`. */
export async function printPlanUntilIdle(
  client: AdminClient,
  options: JsonOption,
  plan: Plan,
): Promise<Plan> {
  let previous: Plan | null = null;
  let current = plan;
  for (;;) {
    printPlanProgress(options, previous, current);
    if (current.state === 'ended' || (current.isHolding && current.goal.hold)) return current;
    await delay(POLL_INTERVAL_MS);
    previous = current;
    current = await fetchPlan(client, plan.id);
  }
}

export function requireAllMigrated(current: Plan): void {
  const unmovedVms = [...current.moves.filter(({ state }) => state !== 'moved'), ...current.stays];
  const names = unmovedVms.map(({ vm }) => vm).join(', ');
  const mismatchedMigrations = current.moves.filter(
    ({ problem }) => problem?.code === 'ERR_DWCP_ARRIVED_DIFFERENT',
  );
  if (mismatchedMigrations.length > 0) {
    const what = `memory or disks differed after the switchover: ${mismatchedMigrations.map(({ vm, to }) => `${vm} on ${to}`).join(', ')}`;
    const unmovedSuffix = unmovedVms.length === 0 ? '' : `; not migrated: ${names}`;
    throw new DwcpError('ERR_DWCP_ARRIVED_DIFFERENT', what + unmovedSuffix, {
      hint: 'See what to decide with: dwcp status --check',
    });
  }
  if (unmovedVms.length === 0) return;
  throw new DwcpError('ERR_DWCP_PLACEMENT', `these VMs were not migrated: ${names}`, {
    hint: `The lines above say why. ${remedyFor(current)}`,
  });
}

function remedyFor({ goal, moves: migrations, stays }: Plan): string {
  const busy = migrations.find(({ problem }) => problem?.code === 'ERR_DWCP_NOT_CONVERGING');
  if (busy !== undefined)
    return `Allow the downtime that they name: run the command again with --max-downtime-ceiling MS, or after: ${shell`dwcp vm set ${busy.vm} --max-downtime MS`}`;
  const obeysSetting = ['evacuate', 'restore'].includes(goal.type) && goal.disks === undefined;
  const hasLocalDisks = stays.some(({ refusals }) =>
    refusals.some(({ problem }) => problem?.code === 'ERR_DWCP_LOCAL_DISK'),
  );
  const retry = 'Fix the cause and run the command again.';
  return obeysSetting && hasLocalDisks
    ? `${retry} To copy local disks in every drain: dwcp config set drain.disks auto`
    : retry;
}

function printPlanProgress({ json }: JsonOption, previous: Plan | null, current: Plan): void {
  const steps = current.moves.map((migration, at) =>
    describeMigrationChange(previous?.moves[at], migration),
  );
  const changedSteps = steps.filter((step) => step !== null);
  if (json === true && (changedSteps.length > 0 || current.state !== previous?.state)) {
    printJson({ plan: current });
  }
  if (json !== true) for (const line of changedSteps) printLine(line);
}

async function fetchPlan(client: AdminClient, id: string): Promise<Plan> {
  const endMs = performance.now() + AGENT_RESTART_TIMEOUT_MS;
  for (let polls = 0; performance.now() < endMs; polls += 1) {
    const plan = (await client.plans().catch(emptyIfUnreachable)).find((each) => each.id === id);
    if (plan !== undefined) return plan;
    if (polls === 0) printNote('the agent is unreachable; waiting for it to restart');
    await delay(POLL_INTERVAL_MS);
  }
  throw new DwcpError(
    'ERR_DWCP_PEER_UNREACHABLE',
    `cannot show the progress of the planned migrations: the agent that runs plan ${id} is unreachable`,
    {
      hint: 'The plan continues when that agent restarts. Until then, follow it from another host: dwcp moves',
    },
  );
}

function emptyIfUnreachable(error: unknown): readonly Plan[] {
  if (error instanceof DwcpError && error.code === 'ERR_DWCP_PEER_UNREACHABLE') return [];
  throw error;
}
