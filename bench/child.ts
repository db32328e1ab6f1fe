/** A benchmark's child process. It gets a plan, and serves functions that its parent calls. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';

export type Functions = Readonly<Record<string, (...args: never[]) => unknown>>;

interface Call {
  readonly serial: number;
  readonly name: string;
  readonly args: never[];
}

interface Answer {
  readonly serial: number;
  readonly value?: unknown;
  readonly error?: string;
}

export class Child<Served extends Functions> {
  readonly #process: ChildProcess;
  readonly #exited: Promise<unknown[]>;
  #serial = 0;

  /** `enter` is a command prefix, such as one that enters a network namespace. */
  constructor(program: URL, plan: unknown = null, enter: readonly string[] = []) {
    const command = [process.execPath, fileURLToPath(program), JSON.stringify(plan)];
    const [first = '', ...rest] = [...enter, ...command];
    this.#process = spawn(first, rest, { stdio: ['ignore', 2, 2, 'ipc'] });
    this.#exited = once(this.#process, 'exit');
  }

  /** Arguments and results travel as JSON. A call waits until the child serves, and fails if it ends. */
  call<Name extends keyof Served & string>(
    name: Name,
    ...args: Parameters<Served[Name]>
  ): Promise<Awaited<ReturnType<Served[Name]>>> {
    const serial = ++this.#serial;
    return new Promise((resolve, reject) => {
      const onAnswer = (answer: Answer): void => {
        if (answer.serial !== serial) return;
        this.#process.off('message', onAnswer);
        if (answer.error === undefined) resolve(answer.value as never);
        else reject(new Error(answer.error));
      };
      this.#process.on('message', onAnswer);
      this.#process.send({ serial, name, args }, (error) => error && reject(error));
      this.#exited.then(([code, signal]) => {
        reject(new Error(`a process of the benchmark ended with ${signal ?? code} in "${name}"`));
      }, reject);
    });
  }

  signal(signal: 'SIGSTOP' | 'SIGCONT'): void {
    this.#process.kill(signal);
  }

  /** Sends SIGKILL at once, and resolves when the process has exited. */
  async kill(): Promise<void> {
    this.#process.kill('SIGKILL');
    await this.#exited;
  }
}

/** In the child: its plan. From now on, it exits when its parent is gone. */
export function childPlan<Plan>(): Plan {
  process.on('disconnect', () => process.exit());
  return JSON.parse(process.argv[2] ?? '') as Plan;
}

/** In the child: answers the parent's calls. */
export function serve(functions: Functions): void {
  process.on('message', async ({ serial, name, args }: Call) => {
    try {
      process.send?.({ serial, value: await functions[name]?.(...args) } satisfies Answer);
    } catch (error) {
      process.send?.({ serial, error: String(error) } satisfies Answer);
    }
  });
}
