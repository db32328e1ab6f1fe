/** Runs operations on one host's files: in simulated time for the host, and at once for the test. */
import type { SimProcess } from '../event-loop/process.ts';
import type { SimHost } from '../world/world.ts';
import * as directoryOperations from './directory-operations.ts';
import { Unsupported } from './errors.ts';
import * as fileOperations from './file-operations.ts';
import { Kernel } from './kernel.ts';
import * as metadataOperations from './metadata-operations.ts';
import { finish, type Operation } from './operation.ts';

const OPERATIONS = new Map(
  [directoryOperations, fileOperations, metadataOperations].flatMap(Object.entries),
) as ReadonlyMap<string, (kernel: Kernel, ...args: unknown[]) => Operation<unknown>>;

/** What files need of the simulation around them. */
export interface FilesContext {
  readonly cwd: string;
  /** The directories that every host has from the start. */
  readonly directories: readonly string[];
  /** The process whose code is running. */
  current(): SimProcess;
  failRun(error: Unsupported): void;
}

export class HostFiles {
  readonly #host: SimHost;
  readonly #kernel: Kernel;
  readonly #filesContext: FilesContext;

  constructor(host: SimHost, filesContext: FilesContext) {
    this.#host = host;
    this.#filesContext = filesContext;
    this.#kernel = new Kernel(host, filesContext.cwd);
    for (const path of filesContext.directories) {
      this.#finishForTest(this.#begin('mkdir', [path, { recursive: true }]));
    }
  }

  /** Calls a function of `node:fs`. It cannot wait, so it takes no time and ignores a stall. */
  callSync(name: string, ...args: unknown[]): unknown {
    return this.#withErrorReporting(() => {
      const operation = this.#begin(name, args);
      const isOfHost = this.#filesContext.current().host === this.#host;
      return isOfHost ? finish(operation) : this.#finishForTest(operation);
    });
  }

  /** Calls a function of `node:fs`. It throws for a bad argument, and rejects for any other error. */
  call(name: string, ...args: unknown[]): Promise<unknown> {
    const operation = this.#withErrorReporting(() => this.#begin(name, args));
    const first = this.#withErrorReporting(() => operation.next());
    const caller = this.#filesContext.current();
    return new Promise((resolve, reject) => {
      const proceed = (step: IteratorResult<string, unknown>): void => {
        if (step.done) return resolve(step.value);
        this.#afterLatency(step.value, () => {
          try {
            proceed(this.#withErrorReporting(() => operation.next()));
          } catch (error) {
            reject(error);
          }
        });
      };
      if (caller.host === this.#host) {
        if (caller.isAlive()) proceed(first);
      } else {
        resolve(
          first.done ? first.value : this.#withErrorReporting(() => this.#finishForTest(operation)),
        );
      }
    });
  }

  #begin(name: string, args: readonly unknown[]): Operation<unknown> {
    const operation = OPERATIONS.get(name);
    if (operation === undefined) throw new Unsupported(name);
    return operation(this.#kernel, ...args);
  }

  #finishForTest(operation: Operation<unknown>): unknown {
    return this.#kernel.volume.forTest(() => finish(operation));
  }

  /** Calls overtake each other, as on Node's thread pool. A pause holds them, and a crash drops them. */
  #afterLatency(syscall: string, go: () => void): void {
    const host = this.#host;
    const { disk } = host;
    // The event names no path, because the working directory would then change the trace's hash.
    const after = (delayUs: number): void => void host.after(delayUs, 'file', arrive, syscall);
    const arrive = (): void => (disk.stalled > 0 ? disk.afterStall(() => after(0)) : go());
    after(host.random('files').between(disk.plan.latencyMinUs, disk.plan.latencyMaxUs));
  }

  #withErrorReporting<T>(work: () => T): T {
    try {
      return work();
    } catch (error) {
      if (error instanceof Unsupported) this.#filesContext.failRun(error);
      throw error;
    }
  }
}
