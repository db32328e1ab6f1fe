/** Runs the operator's fencing command, or a standard fence agent. */
import { spawn } from 'node:child_process';
import type { FenceDevice, PowerState } from '../ports/vms.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../util/errors.ts';
import { call, runStepsWithoutClock, type Steps } from '../util/steps.ts';
import {
  type FenceAgentMetadata,
  optionLine,
  parseFenceAgentMetadata,
} from './fence-agent-metadata.ts';

/** Kills a program that still runs, which then counts as failed. */
type KillProgram = () => void;

interface ProgramInvocation {
  readonly argv: readonly string[];
  readonly input?: string;
  /** Texts that must not reach a log, even if the program prints them. */
  readonly secrets?: readonly string[];
  /** The exit statuses that mean success, if not only 0. */
  readonly successExitCodes?: readonly number[] | 'any';
  readonly stdout?: 'pipe' | 'ignore';
}

interface ProgramResult {
  readonly exitCode: number;
  readonly stdout: string;
}

type RunProgram = (invocation: ProgramInvocation) => Steps<ProgramResult>;

const OUTPUT_LENGTH_MAX = 262_144;
const ERROR_TEXT_LENGTH_MAX = 500;
/** What a fence agent's `status` exits with if the host is off. */
const HOST_OFF_EXIT_CODE = 2;
const SECRET_OPTION_PATTERN = /pass|secret|token|key|community|kg/i;
/**
 * Kills a process group if its own input ends early, as it does when the agent dies. A program that
 * outlived its agent could power a healthy host off much later.
 */
const ORPHAN_KILLER_SCRIPT = 'read group && ! read ended && kill -s KILL -- "-$group"';

export function runFencingCommand(
  command: readonly string[],
  host: string,
  done: Completion<void>,
): KillProgram {
  return runInTurn(done, function* (run) {
    yield* run({ argv: command.map((arg) => arg.replaceAll('@HOST@', host)) });
  });
}

/** Succeeds only if the device then also reports the host as off. */
export function powerOff(device: FenceDevice, done: Completion<void>): KillProgram {
  return runInTurn(done, function* (run) {
    const metadata = yield* readMetadata(device, run);
    yield* run(fenceAgentInvocation(device, metadata, 'off'));
    if ((yield* readPowerState(device, metadata, run)) === 'on')
      throw fencingError(`the host is not confirmed off: ${device.agent} still reports "on"`);
  });
}

export function checkFenceDevice(device: FenceDevice, done: Completion<PowerState>): KillProgram {
  return runInTurn(done, function* (run) {
    return yield* readPowerState(device, yield* readMetadata(device, run), run);
  });
}

/** A `JSON.stringify` replacer for a configuration, which hides the passwords of fence agents. */
export function hideSecrets(this: object, name: string, value: unknown): unknown {
  return 'agent' in this && SECRET_OPTION_PATTERN.test(name) ? '***' : value;
}

/** Refuses an agent that needs unfencing. dwcp never unfences, so it would find every host off. */
function* readMetadata({ agent }: FenceDevice, run: RunProgram): Steps<FenceAgentMetadata> {
  const input = 'action=metadata\n';
  const { stdout } = yield* run({ argv: [agent], input, successExitCodes: 'any', stdout: 'pipe' });
  const metadata = parseFenceAgentMetadata(stdout);
  if (!metadata.needsUnfencing) return metadata;
  const what = `${agent} needs unfencing, and dwcp supports only fence agents that switch the power`;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what);
}

function* readPowerState(
  device: FenceDevice,
  metadata: FenceAgentMetadata,
  run: RunProgram,
): Steps<PowerState> {
  const status = fenceAgentInvocation(device, metadata, 'status');
  const { exitCode } = yield* run({ ...status, successExitCodes: [0, HOST_OFF_EXIT_CODE] });
  return exitCode === HOST_OFF_EXIT_CODE ? 'off' : 'on';
}

function fenceAgentInvocation(
  { agent, ...options }: FenceDevice,
  metadata: FenceAgentMetadata,
  action: string,
): ProgramInvocation {
  const pairs = Object.entries({ ...options, action });
  return {
    argv: [agent],
    input: pairs.map(([name, value]) => optionLine(name, value, metadata)).join(''),
    secrets: pairs.flatMap(([name, value]) =>
      SECRET_OPTION_PATTERN.test(name) && value !== '' ? String(value) : [],
    ),
  };
}

/** Runs the programs of `work`. Once it is killed, no further one starts. */
function runInTurn<T>(done: Completion<T>, work: (run: RunProgram) => Steps<T>): KillProgram {
  let isKilled = false;
  let killRunningProgram: KillProgram = () => {};
  const run: RunProgram = function* (invocation) {
    if (isKilled) throw fencingError(`${invocation.argv[0]} timed out`);
    return yield* call<ProgramResult>((next) => {
      killRunningProgram = runProgram(invocation, next);
    });
  };
  runStepsWithoutClock(work(run), done);
  return () => {
    isKilled = true;
    killRunningProgram();
  };
}

function runProgram(
  { argv, input = '', secrets = [], successExitCodes = [0], stdout = 'ignore' }: ProgramInvocation,
  done: Completion<ProgramResult>,
): KillProgram {
  const [program = '', ...args] = argv;
  const output = { stdout: '', stderr: '' };
  let hasEnded = false;
  let pid: number | undefined;
  let dismissOrphanKiller = (): void => {};
  const end = (outcome: Outcome<ProgramResult>): void => {
    if (hasEnded) return;
    hasEnded = true;
    dismissOrphanKiller();
    queueMicrotask(() => done(outcome));
  };
  const fail = (problem: string): void => {
    const stderr = secrets.reduce((text, secret) => text.replaceAll(secret, '***'), output.stderr);
    const what = [problem, stderr.trim().slice(-ERROR_TEXT_LENGTH_MAX)].filter(Boolean).join(': ');
    end(failed(fencingError(what)));
  };
  const kill = (problem: string): void => {
    try {
      if (!hasEnded && pid !== undefined) process.kill(-pid, 'SIGKILL');
    } catch {
      // The process group has just ended.
    }
    fail(problem);
  };
  try {
    const guard = spawn('/bin/sh', ['-c', ORPHAN_KILLER_SCRIPT], {
      stdio: ['pipe', 'ignore', 'ignore'],
      detached: true,
    });
    guard.once('error', ({ message }) => kill(message));
    guard.stdin.on('error', () => {});
    dismissOrphanKiller = () => void guard.stdin.end(pid === undefined ? '' : '\n');
    // A process group of its own lets the program's children be killed with it.
    const child = spawn(program, args, { stdio: ['pipe', stdout, 'pipe'], detached: true });
    ({ pid } = child);
    if (pid !== undefined) guard.stdin.write(`${pid}\n`);
    child.once('error', ({ message }) => fail(message));
    child.once('close', (exitCode, exitSignal) => {
      if (exitCode !== null && (successExitCodes === 'any' || successExitCodes.includes(exitCode)))
        end(succeeded({ exitCode, stdout: output.stdout }));
      else fail(`${program} ended with ${exitSignal ?? exitCode}`);
    });
    child.stdin?.on('error', () => {}).end(input);
    for (const stream of ['stdout', 'stderr'] as const) {
      child[stream]?.setEncoding('utf8').on('data', (text: string) => {
        output[stream] = (output[stream] + text).slice(-OUTPUT_LENGTH_MAX);
      });
    }
  } catch (error) {
    kill(`${program} did not start: ${error instanceof Error ? error.message : error}`);
  }
  return () => kill(`${program} timed out`);
}

function fencingError(what: string): DwcpError {
  return new DwcpError('ERR_DWCP_NOT_OWNER', what);
}
