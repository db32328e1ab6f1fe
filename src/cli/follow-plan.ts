/** Runs a proposed plan and prints each step. The plan continues if the command is interrupted. */
import { setTimeout as delay } from 'node:timers/promises';
import type { AdminClient } from '../agent/admin-client.ts';
import type { Plan } from '../ports/placement.ts';
import { DwcpError } from '../util/errors.ts';
import { type JsonOption, printResult } from './output.ts';
import { describeHeldPlan, describeStep } from './plan-display.ts';

const POLL_INTERVAL_MS = 200;
/** How long to wait for an unreachable agent. An agent resumes its plans after a restart. */
const RESTART_WITHIN_MS = 60_000;

export async function runAndFollow(
  client: AdminClient,
  options: JsonOption,
  id: string,
): Promise<void> {
  await follow(client, options, await client.runPlan(id));
}

/**
 * Follows a plan to its end, or with `--hold` until its copies are made. Throws
 * `ERR_DWCP_PLACEMENT` if the plan ends without having migrated every VM that it should have.
 */
export async function follow(client: AdminClient, options: JsonOption, plan: Plan): Promise<void> {
  const { id } = plan;
  let before: Plan | null = null;
  let now = plan;
  for (;;) {
    printPlanProgress(options, before, now);
    if (now.state === 'ended') break;
    if (now.isHolding && now.goal.hold) {
      return printResult(options, { plan: now }, describeHeldPlan(now));
    }
    await delay(POLL_INTERVAL_MS);
    before = now;
    now = await fetchPlan(client, id);
  }
  const unmovedVms = [...now.moves.filter(({ state }) => state !== 'moved'), ...now.stays];
  const names = unmovedVms.map(({ vm }) => vm).join(', ');
  const damaged = now.moves.filter(({ problem }) => problem?.code === 'ERR_DWCP_ARRIVED_DIFFERENT');
  if (damaged.length > 0) {
    const what = `memory or disks differed after the switchover: ${damaged.map(({ vm, to }) => `${vm} on ${to}`).join(', ')}`;
    const rest = unmovedVms.length === 0 ? '' : `; not migrated: ${names}`;
    throw new DwcpError('ERR_DWCP_ARRIVED_DIFFERENT', what + rest, {
      hint: 'These VMs run at their destinations. Restart them and check their data.',
    });
  }
  if (unmovedVms.length === 0) return;
  throw new DwcpError('ERR_DWCP_PLACEMENT', `these VMs were not migrated: ${names}`, {
    hint: 'The lines above say why. Fix the cause and run the command again.',
  });
}

function printPlanProgress({ json }: JsonOption, before: Plan | null, now: Plan): void {
  const steps = now.moves.map((migration, at) => describeStep(before?.moves[at], migration));
  const changedSteps = steps.filter((step) => step !== null);
  if (json === true && (changedSteps.length > 0 || now.state !== before?.state)) {
    process.stdout.write(`${JSON.stringify({ plan: now })}\n`);
  }
  if (json !== true) for (const line of changedSteps) process.stdout.write(`${line}\n`);
}

async function fetchPlan(client: AdminClient, id: string): Promise<Plan> {
  const endMs = performance.now() + RESTART_WITHIN_MS;
  for (let polls = 0; performance.now() < endMs; polls += 1) {
    const plan = (await client.plans().catch(emptyIfUnreachable)).find((each) => each.id === id);
    if (plan !== undefined) return plan;
    if (polls === 0) process.stderr.write('the agent is unreachable; waiting for it to restart\n');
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
