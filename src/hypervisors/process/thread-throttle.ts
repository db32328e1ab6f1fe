/** Slows the vCPU threads of one process, by running `dwcp-throttle` (`native/throttle/main.cc`). */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { THROTTLE_LEASE_MS, type Throttle } from '../../ports/vmm/process.ts';
import { nativeProgramPath } from '../../util/checkout.ts';
import { type Completion, DwcpError } from '../../util/errors.ts';
import { completeFromPromise } from '../../util/promised.ts';

const THROTTLE_PROGRAM_PATH = nativeProgramPath('dwcp-throttle');

interface ThrottleProcess {
  readonly child: ChildProcessWithoutNullStreams;
  readonly started: Promise<void>;
}

export class ThreadThrottle {
  readonly #pid: number;
  readonly #leaseMs: number;
  #throttleProcess: ThrottleProcess | null = null;

  constructor(pid: number, leaseMs: number = THROTTLE_LEASE_MS) {
    this.#pid = pid;
    this.#leaseMs = leaseMs;
  }

  /** Starts the program if it does not run, also after somebody has killed it. */
  set({ threads, percent }: Throttle, done: Completion<void>): void {
    completeFromPromise(async () => {
      this.#throttleProcess ??= this.#start(threads);
      this.#throttleProcess.child.stdin.write(Uint8Array.of(percent));
      await this.#throttleProcess.started;
    }, done);
  }

  lift(): void {
    this.#throttleProcess?.child.kill('SIGKILL');
    this.#throttleProcess = null;
  }

  #start(threads: readonly number[]): ThrottleProcess {
    const args = [this.#leaseMs, this.#pid, ...threads].map(String);
    // In the agent's session, Ctrl-Z could stop the program while it holds the threads.
    const child = spawn(THROTTLE_PROGRAM_PATH, args, { detached: true, env: {} });
    const started = new Promise<void>((resolve, reject) => {
      let output = '';
      const onEnded = (why: string): void => {
        if (this.#throttleProcess?.child === child) this.#throttleProcess = null;
        const hint = 'End any debugger or strace on QEMU, and run: dwcp doctor';
        reject(new DwcpError('ERR_DWCP_UNSUPPORTED', `cannot throttle the VM: ${why}`, { hint }));
      };
      child.once('error', ({ message }) => onEnded(message));
      child.once('close', () => onEnded(output.trim() || 'dwcp-throttle ended'));
      // A write fails only if the program has ended, which `close` reports.
      child.stdin.on('error', () => {});
      child.stdout.once('data', () => resolve());
      child.stderr.on('data', (text: Buffer) => {
        output += text;
      });
    });
    return { child, started };
  }
}
