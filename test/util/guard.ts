/** Runs the real guard with a stand-in for its watchdog, which only logs that it would reset. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { guardProgramPath } from '../../src/cli/guard-unit.ts';
import { checkout } from '../../src/util/checkout.ts';
import { until } from './until.ts';

export const GUARD_PROGRAM: string = guardProgramPath(join(checkout, 'bin/dwcp.js'));

export interface TestGuardOptions {
  /** The stand-in's timeout, which is half of `graceMs`. Default: that of a real watchdog. */
  readonly timeoutMs?: number;
  /** A command prefix, such as one that enters a host's namespaces. It must `exec` the guard. */
  readonly prefix?: readonly string[];
}

/** The guard ends with the test. Several agents may share it. */
export async function startGuard(
  t: Pick<TestContext, 'after'>,
  options: TestGuardOptions = {},
): Promise<TestGuard> {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-guard-'));
  const guard = new TestGuard(join(directory, 'socket'), options);
  t.after(async () => {
    await guard.stop('SIGKILL');
    rmSync(directory, { recursive: true });
  });
  await guard.start();
  return guard;
}

export class TestGuard {
  /** The value for an agent's `guardSocket`. */
  readonly socket: string;
  /** What the guard has logged since its last start. */
  log = '';
  readonly #options: TestGuardOptions;
  #process: ChildProcess | null = null;
  #closed: Promise<unknown> = Promise.resolve();

  constructor(socket: string, options: TestGuardOptions) {
    this.socket = socket;
    this.#options = options;
  }

  async start(): Promise<void> {
    const { timeoutMs = 10_000, prefix = [] } = this.#options;
    const [program = '', ...args] = [
      ...[...prefix, 'setpriv', '--pdeathsig', 'KILL'],
      ...['env', `DWCP_GUARD_STAND_IN_MS=${timeoutMs}`, GUARD_PROGRAM, this.socket],
    ];
    const child = spawn(program, args, { stdio: ['ignore', 'ignore', 'pipe'] });
    this.#process = child;
    this.#closed = once(child, 'close');
    this.log = '';
    child.stderr.on('data', (text) => {
      this.log += text;
    });
    await this.logs(/listening/);
  }

  /** Resolves once the guard has exited. */
  async stop(signal: NodeJS.Signals): Promise<void> {
    this.#process?.kill(signal);
    // A flush that waits for dead storage cannot die, and would keep the pipe open.
    if (signal === 'SIGKILL') this.#process?.stderr?.destroy();
    await this.#closed;
  }

  async logs(pattern: RegExp): Promise<void> {
    await until(() => pattern.test(this.log), `the guard logs ${pattern}`, {
      seen: () => this.log,
    });
  }
}
