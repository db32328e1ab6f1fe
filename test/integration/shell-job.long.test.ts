/**
 * An agent runs as a shell job and is killed while its guest is frozen. The kernel resumes the
 * stopped processes of an orphaned process group, so a guest must never be in the agent's group.
 */
import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import {
  allThreadsStopped,
  isAlive,
  type ProcessIdentity,
  readStartTicks,
} from '../../src/hypervisors/process/control.ts';
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { bundled } from '../util/bundled.ts';
import { clientOf, ready, startCluster } from '../util/cluster.ts';
import { until } from '../util/until.ts';
import { type Arm, memoryArm, qemuArm } from './faults/arms.ts';
import { armFailPoint } from './faults/fail-point.ts';

const DWCP = fileURLToPath(new URL('../../../bin/dwcp.js', import.meta.url));
const FAULTY_AGENT = await bundled(new URL('./faults/faulty-agent.js', import.meta.url));
const WATCH_MS = 1_000;

for (const make of [memoryArm, qemuArm]) {
  const arm = make();
  test(`a frozen ${arm.kind} VM stays frozen when its agent, running as a shell job, is killed`, async () => {
    const cluster = await startCluster({
      settings: arm.settings,
      program: FAULTY_AGENT,
      environment: (directory, node) => ({ DWCP_FAIL_POINT: failPointFile(directory, node) }),
    });
    let job: Job | null = null;
    try {
      await cluster.crash('a');
      job = await startJob(join(cluster.directory, 'a.yaml'));
      const guest = await freezeOnA(cluster, arm);
      await killAndWatch(job, guest);
      await settle(cluster, guest);
    } finally {
      job?.shell.kill('SIGKILL');
      await cluster.stop();
      arm.dispose();
    }
  });
}

interface Job {
  readonly shell: ChildProcess;
  readonly agent: ProcessIdentity;
  /** A control process that stays in the job's session, as a guest would without `setsid`. */
  readonly controlProcess: ProcessIdentity;
}

/**
 * Starts a shell with job control. It runs the agent and the control process as one background job.
 */
function startJob(config: string): Promise<Job> {
  const script = `set -m
    ( sleep 1000 & echo "witness $!"; echo "agent $BASHPID"
      exec "${process.execPath}" "${DWCP}" agent --json --config "${config}" ) &
    wait`;
  const shell = spawn('bash', ['-c', script], {
    detached: true,
    env: { ...process.env, DWCP_NO_SETUP: '1' },
    stdio: ['ignore', 'pipe', 'ignore'],
  });
  const pids = new Map<string, ProcessIdentity>();
  return new Promise((resolve, reject) => {
    shell.once('exit', (code) => reject(new Error(`the shell ended with ${code}`)));
    createInterface({ input: shell.stdout }).on('line', (line) => {
      const [name = '', pid] = line.split(' ');
      if (name === 'agent' || name === 'witness') pids.set(name, identityOf(Number(pid)));
      const [agent, controlProcess] = [pids.get('agent'), pids.get('witness')];
      if (
        line.startsWith('{"type":"ready"') &&
        agent !== undefined &&
        controlProcess !== undefined
      ) {
        resolve({ shell, agent, controlProcess });
      }
    });
  });
}

/**
 * Kills b after it became the owner but before it resumed the guest. The source copy stays frozen
 * on a, whose agent keeps running.
 */
async function freezeOnA(cluster: DemoCluster, arm: Arm): Promise<ProcessIdentity> {
  const a = clientOf(cluster, 'a');
  // The agent of a has just restarted, and a start waits only seconds for the log.
  await ready(cluster);
  await a.startGuest(arm.kind, 'vm', arm.options);
  const path = failPointFile(cluster.directory, 'b');
  armFailPoint(path, { step: 'before resume', action: 'kill', skip: 0, delayMs: 0 });
  a.migrate('vm', { to: 'b' }, () => {}).catch(() => {});
  await until(() => !existsSync(path), 'b got as far as its resume');
  const isUnknown = async () => (await a.guests())[0]?.state === 'outcomeUnknown';
  await until(isUnknown, 'a does not know whether it runs');
  const [guest] = await a.guests();
  assert.ok(guest !== undefined);
  const identity = identityOf(guest.pid);
  assert.ok(allThreadsStopped(identity));
  return identity;
}

async function killAndWatch(
  { shell, agent, controlProcess }: Job,
  guest: ProcessIdentity,
): Promise<void> {
  process.kill(controlProcess.pid, 'SIGSTOP');
  await until(() => allThreadsStopped(controlProcess), 'the witness is stopped');
  process.kill(agent.pid, 'SIGKILL');
  // The control process proves that the danger is real: the kernel sends SIGHUP and SIGCONT to the
  // orphaned group.
  await until(() => !isAlive(controlProcess), 'the witness was woken, and hung up on');
  shell.kill('SIGKILL');
  const untilMs = performance.now() + WATCH_MS;
  while (performance.now() < untilMs) {
    assert.ok(allThreadsStopped(guest), 'the guest is frozen');
    await delay(10);
  }
}

/**
 * Restarts the agents. The source copy must stay frozen until the destination reports that it runs
 * the guest.
 */
async function settle(cluster: DemoCluster, guest: ProcessIdentity): Promise<void> {
  await cluster.restart('a');
  const a = clientOf(cluster, 'a');
  await until(async () => (await a.guests())[0]?.state === 'outcomeUnknown', 'a found its fence');
  assert.ok(allThreadsStopped(guest), 'a restarted agent does not wake it');
  await cluster.restart('b');
  const b = clientOf(cluster, 'b');
  await until(async () => (await b.guests())[0]?.state === 'running', 'b resumes what is its own');
  await until(() => !isAlive(guest), 'the frozen copy is released');
  await until(async () => (await a.guests()).length === 0, 'and a forgets it');
}

function identityOf(pid: number): ProcessIdentity {
  const startTicks = readStartTicks(pid);
  assert.ok(startTicks !== null, `process ${pid} lives`);
  return { pid, startTicks };
}

function failPointFile(directory: string, node: string): string {
  return join(directory, `${node}.fail-point`);
}
