/**
 * One soak run: a migration in which an agent pauses at one step, a fault is injected there, and
 * the invariants are checked afterwards.
 */
import { readFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import type { MigrationReceipt } from '../../src/api.ts';
import { parseStat } from '../../src/hypervisors/process/stat.ts';
import { DwcpError } from '../../src/util/errors.ts';
import type { Draw } from '../integration/faults/draw.ts';
import { armFailPoint, disarmFailPoint, isArmed } from '../integration/faults/fail-point.ts';
import { hasEnded } from '../util/cluster.ts';
import { differenceOfEnding } from '../util/no-difference.ts';
import { until, WaitTimeout } from '../util/until.ts';
import { monotonicNs } from './beat.ts';
import type { Cell } from './cells.ts';
import { describe } from './judge.ts';
import { HOSTS, type Host } from './network.ts';
import { GUEST, type SoakCluster } from './soak-cluster.ts';

export const ELECTION_TIMEOUT_MS = 300;
const STOP_MS = 3 * ELECTION_TIMEOUT_MS;
const RUNS_AGAIN_WITHIN_MS = 10_000;
/** A guest counts as running if its last heartbeat is at most this old. */
const HEARTBEAT_AGE_MAX_MS = 500;
const REACHED_WITHIN_MS = 60_000;
const LAST_STEPS_MS = 15_000;
const SETTLED_WITHIN_MS = 60_000;
const POLL_MS = 5;
/** At this rate the first round lasts about 200 ms, so an agent can be stopped during it. */
const PACE_BYTES_PER_SEC = 64 * 2 ** 20;

export interface RunResult {
  /** `unreached` means that the migration ended before any agent reached the step. */
  readonly outcome: 'ok' | 'unreached' | 'violation' | 'stuck';
  readonly why: string;
  /** From the end of the fault until the guest runs in exactly one place. */
  readonly runsAgainMs: number;
}

interface Roles {
  readonly source: Host;
  readonly destination: Host;
  readonly third: Host;
}

export async function soakRun(
  soak: SoakCluster,
  cell: Cell,
  holdMs: number,
  draw: Draw,
  runsAgainWithinMs: number = RUNS_AGAIN_WITHIN_MS,
): Promise<RunResult> {
  const roles = await settled(soak, draw);
  if (typeof roles === 'string') return ended(soak, 'stuck', roles);
  const victim = cell.victim === 'leader' ? await leaderOf(soak) : roles[cell.victim];
  if (victim === null) return ended(soak, 'unreached', 'nobody knows a leader');
  const pausedHost = roles[cell.side];
  const path = soak.failPointFile(pausedHost);
  armFailPoint(path, { step: cell.step, action: 'stop', skip: 0, delayMs: cell.delayMs });
  const migration = startMigration(soak, roles);
  const isReached = await holdsWithin(
    () => (!isArmed(path) && isStopped(soak.pidOf(pausedHost))) || isLongOver(migration),
    REACHED_WITHIN_MS,
  );
  if (migration.difference !== null) return ended(soak, 'violation', migration.difference);
  if (!isReached || isArmed(path)) {
    disarmFailPoint(path);
    // The agent may have reached the step at the last moment, so continue it.
    const pid = soak.pidOf(pausedHost);
    if (pid !== null) process.kill(pid, 'SIGCONT');
    return ended(soak, 'unreached', `the move ended: ${migration.ending ?? 'not at all'}`);
  }
  await harm(soak, cell, { roles, victim, pausedHost, holdMs });
  const healedNs = monotonicNs();
  const runs = await holdsWithin(
    () => runningNow(soak, healedNs).length === 1 || soak.heartbeatReader.judge.violation !== null,
    runsAgainWithinMs,
  );
  const runsAgainMs = Number((monotonicNs() - healedNs) / 1_000_000n);
  if (!runs) return ended(soak, 'stuck', await whyNot(soak, migration.ending), runsAgainMs);
  const end = await settled(soak, draw);
  if (migration.difference !== null)
    return ended(soak, 'violation', migration.difference, runsAgainMs);
  if (typeof end === 'string') return ended(soak, 'stuck', end, runsAgainMs);
  return ended(soak, 'ok', migration.ending ?? 'the move goes on', runsAgainMs);
}

/** Builds the run's result. A violation overrides any other outcome. */
function ended(
  soak: SoakCluster,
  outcome: RunResult['outcome'],
  why: string,
  runsAgainMs = 0,
): RunResult {
  const { violation } = soak.heartbeatReader.judge;
  if (violation !== null) return { outcome: 'violation', why: violation, runsAgainMs };
  return { outcome, why, runsAgainMs };
}

interface Harm {
  readonly roles: Roles;
  readonly victim: Host;
  /** The agent that pauses at the step, and continues once the fault is in place. */
  readonly pausedHost: Host;
  readonly holdMs: number;
}

/**
 * Injects the fault and returns when it is over: the agent is restarted or continued, or the
 * network is restored.
 */
async function harm(
  soak: SoakCluster,
  cell: Cell,
  { roles, victim, pausedHost, holdMs }: Harm,
): Promise<void> {
  const pausedPid = soak.pidOf(pausedHost);
  const victimPid = soak.pidOf(victim);
  const goOn = (): void => {
    if (pausedPid !== null && pausedHost !== victim) process.kill(pausedPid, 'SIGCONT');
  };
  if (cell.fault === 'kill') {
    await soak.kill(victim);
    goOn();
    await delay(holdMs);
    await soak.restart(victim);
    return;
  }
  if (cell.fault === 'stop') {
    if (victimPid !== null) process.kill(victimPid, 'SIGSTOP');
    goOn();
    await delay(STOP_MS);
    if (victimPid !== null) process.kill(victimPid, 'SIGCONT');
    return;
  }
  const others = HOSTS.filter((host) => host !== victim);
  const peer = victim === roles.source ? roles.destination : roles.source;
  for (const other of cell.fault === 'cutQuorum' ? others : [peer]) soak.network.cut(victim, other);
  if (pausedPid !== null) process.kill(pausedPid, 'SIGCONT');
  await delay(holdMs);
  soak.network.healAll();
}

interface RunningMigration {
  /** Describes how the migration ended. Null while it runs. */
  ending: string | null;
  difference: string | null;
  endedMs: number;
}

/** The last steps come after the receipt. */
function isLongOver({ ending, endedMs }: RunningMigration): boolean {
  return ending !== null && performance.now() - endedMs > LAST_STEPS_MS;
}

function startMigration(soak: SoakCluster, { source, destination }: Roles): RunningMigration {
  const migration: RunningMigration = { ending: null, difference: null, endedMs: 0 };
  const end = (ending: MigrationReceipt | Error): void => {
    const code = ending instanceof DwcpError ? `${ending.code} ` : '';
    migration.ending =
      ending instanceof Error ? code + ending.message : `moved, verified ${ending.verified}`;
    migration.difference = differenceOfEnding(ending);
    migration.endedMs = performance.now();
  };
  const options = { to: destination, maxBandwidth: PACE_BYTES_PER_SEC };
  soak
    .client(source)
    .migrate(GUEST, options, () => {})
    .then(end, end);
  return migration;
}

/** Returns the instances with a recent heartbeat that is also later than `sinceNs`. */
function runningNow(soak: SoakCluster, sinceNs: bigint): readonly string[] {
  const oldestLiveBeatNs = monotonicNs() - BigInt(HEARTBEAT_AGE_MAX_MS) * 1_000_000n;
  return soak.heartbeatReader.judge.runningSince(
    oldestLiveBeatNs > sinceNs ? oldestLiveBeatNs : sinceNs,
  );
}

/**
 * Returns the hosts' roles in the next migration once the agents agree with the heartbeats, or else
 * what is still missing.
 */
async function settled(soak: SoakCluster, draw: Draw): Promise<Roles | string> {
  let source: Host | null = null;
  let missing = 'nobody was asked';
  const isSettled = await holdsWithin(async () => {
    if (soak.heartbeatReader.judge.violation !== null) return true;
    const running = runningNow(soak, 0n);
    const at = running.length === 1 ? soak.heartbeatReader.nodeOf(running[0] ?? '') : null;
    const agentReports = await queryAgents(soak);
    missing = `heard from ${running.join(', ') || 'nobody'}; ${agentReports.guests}; ${agentReports.missing}`;
    if (agentReports.guests !== `${at} running` || agentReports.missing !== '') return false;
    source = at as Host;
    return true;
  }, SETTLED_WITHIN_MS);
  if (!isSettled || source === null) return `not settled: ${missing}`;
  const [destination, third] = draw.shuffled(HOSTS.filter((host) => host !== source));
  return { source, destination: destination ?? 'a', third: third ?? 'a' };
}

/**
 * The agents' own view. It only decides when the next migration may begin, never which copy runs.
 */
async function queryAgents(
  soak: SoakCluster,
): Promise<{ readonly guests: string; readonly missing: string }> {
  const guests: string[] = [];
  const missing: string[] = [];
  for (const host of HOSTS) {
    try {
      const { guests: mine, peers } = await soak.client(host).status();
      for (const { state } of mine) guests.push(`${host} ${state}`);
      for (const { id, connected } of peers) if (!connected) missing.push(`${host} misses ${id}`);
      for (const { phase } of await soak.client(host).migrations()) {
        if (!hasEnded({ phase })) missing.push(`${host} is still ${phase}`);
      }
    } catch {
      missing.push(`${host} does not answer`);
    }
  }
  return { guests: guests.join(', '), missing: missing.join(', ') };
}

async function whyNot(soak: SoakCluster, ending: string | null): Promise<string> {
  const spans = soak.heartbeatReader.judge.spans().slice(-3).map(describe);
  const { guests, missing } = await queryAgents(soak);
  return `${ending ?? 'the move goes on'}; heard ${spans.join(', ')}; ${guests}; ${missing}`;
}

/** Null when the group finds none in time. */
async function leaderOf(soak: SoakCluster): Promise<Host | null> {
  let leader: Host | null = null;
  await holdsWithin(async () => {
    const { group } = await soak.client('a').status();
    leader = HOSTS.find((host) => host === group.leader) ?? null;
    return leader !== null;
  }, SETTLED_WITHIN_MS);
  return leader;
}

function isStopped(pid: number | null): boolean {
  if (pid === null) return false;
  try {
    return parseStat(readFileSync(`/proc/${pid}/stat`, 'utf8'))?.state === 'T';
  } catch {
    return false;
  }
}
/** A time-out is a result of the run, which the caller reports. */
async function holdsWithin(
  holds: () => boolean | Promise<boolean>,
  withinMs: number,
): Promise<boolean> {
  try {
    return await until(holds, 'a step of the run', { withinMs, everyMs: POLL_MS });
  } catch (error) {
    if (error instanceof WaitTimeout) return false;
    throw error;
  }
}
