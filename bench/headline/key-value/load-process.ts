/** Starts the key-value guest's client, and passes it commands. */
import { type ChildProcess, spawn } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { assert } from '../../../src/util/assert.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import type { LoadCommand, LoadMessage, LoadReport } from './guest-load.ts';

const ANSWER_WITHIN_MS = 600_000;

/** The guest's client, on its own host. */
export class LoadProcess {
  readonly #process: ChildProcess;
  #ended: string | null = null;

  constructor(enter: readonly string[]) {
    const script = fileURLToPath(new URL('./guest-load.js', import.meta.url));
    const [first = '', ...rest] = [...enter, process.execPath, script];
    this.#process = spawn(first, rest, { stdio: ['ignore', 2, 2, 'ipc'] });
    this.#process.once('error', (error) => {
      this.#ended = error.message;
    });
    this.#process.once('exit', (code, signal) => {
      this.#ended = `ended with ${signal ?? code}`;
    });
  }

  async ask(command: LoadCommand): Promise<LoadMessage> {
    const reply = await new Promise<LoadMessage>((resolve, reject) => {
      const refuse = (why: string): void =>
        reject(new DwcpError('ERR_DWCP_GUEST_FAILED', `the guest's client: ${why}`));
      if (this.#ended !== null) return refuse(this.#ended);
      const timer = setTimeout(() => refuse(`no answer to ${command.type}`), ANSWER_WITHIN_MS);
      const over = (code: number | null): void => refuse(`ended with ${code}`);
      this.#process.once('exit', over);
      this.#process.once('message', (message) => {
        clearTimeout(timer);
        this.#process.off('exit', over);
        resolve(message as LoadMessage);
      });
      this.#process.send(command);
    });
    if (reply.type === 'failed') throw new DwcpError('ERR_DWCP_GUEST_FAILED', reply.error);
    return reply;
  }

  async report(): Promise<LoadReport> {
    const reply = await this.ask({ type: 'report' });
    assert(reply.type === 'report', 'a report is answered with one');
    return reply;
  }

  /** Ends the client, which saves the record versions for the VM's next client. */
  async end(): Promise<void> {
    await this.ask({ type: 'end' });
  }

  kill(): void {
    this.#process.kill('SIGKILL');
  }
}
