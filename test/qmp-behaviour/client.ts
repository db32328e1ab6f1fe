/** A test's view of one QEMU: the port, with promises and a record of the events. */
import assert from 'node:assert/strict';
import type { QemuProcess, QmpArguments } from '../../src/ports/vmm/process.ts';
import type { Completion, DwcpError, Outcome } from '../../src/util/errors.ts';
import type { Fixture, LaunchOptions } from './fixture.ts';

export interface MigrationInfo {
  readonly status?: string;
  readonly 'error-desc'?: string;
  readonly ram?: Readonly<Record<string, number>>;
}

export class Client {
  readonly fixture: Fixture;
  readonly process: QemuProcess;
  /**
   * The name of each event, or the status for a `MIGRATION` event. `MIGRATION_PASS` events are
   * recorded in `passes`.
   */
  readonly events: string[] = [];
  readonly passes: unknown[] = [];
  readonly exits: DwcpError[] = [];
  readonly #open: () => QemuProcess;

  constructor(fixture: Fixture, open: () => QemuProcess) {
    this.fixture = fixture;
    this.#open = open;
    this.process = open();
    this.process.onExit((error) => this.exits.push(error));
    this.process.onEvent(({ name, data }) => {
      if (name === 'MIGRATION_PASS') this.passes.push(data['pass']);
      else this.events.push(name === 'MIGRATION' ? String(data['status']) : name);
    });
  }

  /** Returns a new client, as a restarted agent would have. It connects on its first command. */
  successor(): Client {
    return new Client(this.fixture, this.#open);
  }

  /** Sends the request at once, and returns a function that waits for the answer. */
  request<T>(what: string, ask: (done: Completion<T>) => void): () => Promise<T> {
    const outcomes: Outcome<T>[] = [];
    ask((outcome) => outcomes.push(outcome));
    return async () => {
      await this.fixture.until(() => outcomes.length > 0, `no answer to ${what}`);
      const [outcome] = outcomes as [Outcome<T>];
      if (!outcome.ok) throw outcome.error;
      return outcome.value;
    };
  }

  send(command: string, args: QmpArguments = {}): () => Promise<unknown> {
    return this.request(command, (done) => this.process.execute(command, args, done));
  }

  ask<T>(command: string, args: QmpArguments = {}): Promise<T> {
    return this.send(command, args)() as Promise<T>;
  }

  refuses(command: string, args: QmpArguments, message: RegExp): Promise<void> {
    return assert.rejects(this.ask(command, args), { code: 'ERR_DWCP_QMP', message });
  }

  freeze(): Promise<void> {
    return this.request<void>('freeze', (done) => this.process.freeze(done))();
  }

  kill(): Promise<void> {
    return this.request<void>('kill', (done) => this.process.kill(done))();
  }

  async runState(): Promise<string> {
    const reply = await this.ask<{ status: string; running: boolean }>('query-status');
    assert.equal(reply.running, reply.status === 'running');
    return reply.status;
  }

  migration(): Promise<MigrationInfo> {
    return this.ask('query-migrate');
  }

  enable(...names: readonly string[]): Promise<unknown> {
    return this.ask('migrate-set-capabilities', capabilities(...names));
  }

  waitForEvent(event: string): Promise<void> {
    return this.fixture.until(() => this.events.includes(event), `no event "${event}"`);
  }

  hasExited(): Promise<void> {
    return this.fixture.until(() => this.exits.length > 0, 'QEMU lives on');
  }

  /** Polls for a run state, for changes that QEMU announces with no event. */
  async reaches(runState: string): Promise<void> {
    await poll(async () => (await this.runState()) === runState, `never ${runState}`);
  }
}

const POLLS_MAX = 50_000;

export async function poll(holds: () => Promise<boolean>, complaint: string): Promise<void> {
  for (let polls = 0; !(await holds()); polls += 1) assert.ok(polls < POLLS_MAX, complaint);
}

export function capabilities(...names: readonly string[]): QmpArguments {
  return { capabilities: names.map((capability) => ({ capability, state: true })) };
}

export async function launch(fixture: Fixture, options: LaunchOptions = {}): Promise<Client> {
  return new Client(fixture, await fixture.launch(options));
}

/** A QEMU whose VM runs, with no events recorded yet. */
export async function boot(fixture: Fixture, options: LaunchOptions = {}): Promise<Client> {
  const client = await launch(fixture, options);
  await client.ask('cont');
  client.events.length = 0;
  return client;
}
