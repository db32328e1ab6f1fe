/** Runs the operator's fencing command, or a standard fence agent. */
import { spawn } from 'node:child_process';
import type { FenceDevice } from '../ports/vms.ts';
import { type Completion, DwcpError, failed, succeeded } from '../util/errors.ts';

/** Kills a program that still runs, which then counts as failed. */
type KillProgram = () => void;

interface ProgramInvocation {
  readonly argv: readonly string[];
  readonly input?: string;
  /** Texts that must not reach a log, even if the program prints them. */
  readonly secrets?: readonly string[];
  /** The exit status that means success. */
  readonly successExitCode: number;
}

const STDERR_LENGTH_MAX = 65_536;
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
  return runProgram(
    { argv: command.map((arg) => arg.replaceAll('@HOST@', host)), successExitCode: 0 },
    done,
  );
}

/** Succeeds only if the device then also reports the host as off. */
export function powerOff(device: FenceDevice, done: Completion<void>): KillProgram {
  const onStatusChecked: Completion<void> = (status) =>
    done(status.ok ? status : failure(`the host is not confirmed off: ${status.error.message}`));
  let kill = runProgram(fenceAgentInvocation(device, 'off', 0), (powerOffOutcome) => {
    if (powerOffOutcome.ok)
      kill = runProgram(
        fenceAgentInvocation(device, 'status', HOST_OFF_EXIT_CODE),
        onStatusChecked,
      );
    else done(powerOffOutcome);
  });
  return () => kill();
}

export function checkFenceDevice(device: FenceDevice, done: Completion<void>): KillProgram {
  return runProgram(fenceAgentInvocation(device, 'monitor', 0), done);
}

/** A `JSON.stringify` replacer for a configuration, which hides the passwords of fence agents. */
export function hideSecrets(this: object, name: string, value: unknown): unknown {
  return 'agent' in this && SECRET_OPTION_PATTERN.test(name) ? '***' : value;
}

function fenceAgentInvocation(
  { agent, ...options }: FenceDevice,
  action: string,
  status: number,
): ProgramInvocation {
  const pairs = Object.entries({ ...options, action });
  const line = (name: string, value: unknown): string =>
    `${name}=${typeof value === 'boolean' ? Number(value) : value}\n`;
  return {
    argv: [agent],
    input: pairs.map(([name, value]) => line(name, value)).join(''),
    secrets: pairs.flatMap(([name, value]) =>
      SECRET_OPTION_PATTERN.test(name) && value !== '' ? String(value) : [],
    ),
    successExitCode: status,
  };
}

function runProgram(
  { argv, input = '', secrets = [], successExitCode }: ProgramInvocation,
  done: Completion<void>,
): KillProgram {
  const [program = '', ...args] = argv;
  let output = '';
  let hasEnded = false;
  let pid: number | undefined;
  let dismissOrphanKiller = (): void => {};
  const end = (problem: string | null): void => {
    if (hasEnded) return;
    hasEnded = true;
    dismissOrphanKiller();
    const redactedStderr = secrets.reduce((text, secret) => text.replaceAll(secret, '***'), output);
    const what = [problem, redactedStderr.trim().slice(-ERROR_TEXT_LENGTH_MAX)]
      .filter(Boolean)
      .join(': ');
    queueMicrotask(() => done(problem === null ? succeeded(undefined) : failure(what)));
  };
  const kill = (problem: string): void => {
    try {
      if (!hasEnded && pid !== undefined) process.kill(-pid, 'SIGKILL');
    } catch {
      // The process group has just ended.
    }
    end(problem);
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
    const child = spawn(program, args, { stdio: ['pipe', 'ignore', 'pipe'], detached: true });
    ({ pid } = child);
    if (pid !== undefined) guard.stdin.write(`${pid}\n`);
    child.once('error', ({ message }) => end(message));
    child.once('close', (code, exitSignal) =>
      end(code === successExitCode ? null : `${program} ended with ${exitSignal ?? code}`),
    );
    child.stdin.on('error', () => {}).end(input);
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      output = (output + text).slice(-STDERR_LENGTH_MAX);
    });
  } catch (error) {
    kill(`${program} did not start: ${error instanceof Error ? error.message : error}`);
  }
  return () => kill(`${program} timed out`);
}

function failure(what: string): ReturnType<typeof failed<never>> {
  return failed(new DwcpError('ERR_DWCP_NOT_OWNER', what));
}
