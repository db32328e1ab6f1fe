/**
 * The driver of all consensus benchmarks: each member is a child process that gets its plan as an
 * argument, says that it is ready, and then answers one order at a time.
 */
import { type ChildProcess, fork } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import {
  createAuthority,
  issueNodeIdentity,
  type NodeIdentity,
} from '../../src/identity/authority.ts';
import { freePorts } from '../../src/lab/free-ports.ts';
import { assert } from '../../src/util/assert.ts';

export interface MemberPlan {
  readonly identity: NodeIdentity;
  /** Every member, this one too, with its port on the loopback address. */
  readonly members: readonly { readonly id: string; readonly port: number }[];
  readonly dataDir: string;
}

interface TypedMessage {
  readonly type: string;
}

type FailureAnswer = { readonly type: 'failed'; readonly error: string };
type AnswerOfType<Answer, Type> = Extract<Answer, { readonly type: Type }>;

export class MemberProcesses<Order extends TypedMessage, Answer extends TypedMessage> {
  readonly #program: URL;
  readonly #args: readonly string[];
  readonly #plans: ReadonlyMap<string, MemberPlan>;
  readonly #children = new Map<string, ChildProcess>();

  /** Issues the members' keys and picks their ports. No process is started yet. */
  static async prepare<Order extends TypedMessage, Answer extends TypedMessage>(
    program: URL,
    directory: string,
    count: number,
    args: readonly string[] = [],
  ): Promise<MemberProcesses<Order, Answer>> {
    mkdirSync(directory, { recursive: true });
    const authority = await createAuthority();
    const ports = await freePorts(count);
    // Two digits each, so that the names sort as the numbers do.
    const members = ports.map((port, index) => ({ id: `member-${index + 10}`, port }));
    const plans = new Map<string, MemberPlan>();
    for (const { id } of members) {
      plans.set(id, {
        identity: await issueNodeIdentity(authority, id),
        members,
        dataDir: join(directory, id),
      });
    }
    return new MemberProcesses(program, args, plans);
  }

  private constructor(
    program: URL,
    args: readonly string[],
    plans: ReadonlyMap<string, MemberPlan>,
  ) {
    this.#program = program;
    this.#args = args;
    this.#plans = plans;
  }

  get ids(): readonly string[] {
    return [...this.#plans.keys()];
  }

  get alive(): readonly string[] {
    return this.ids.filter((id) => this.#children.has(id));
  }

  /** Starts a member, or restarts a killed one on its data directory. */
  start(id: string): Promise<AnswerOfType<Answer, 'ready'>> {
    const args = [JSON.stringify(this.#plans.get(id)), ...this.#args];
    const child = fork(this.#program, args, { stdio: ['ignore', 2, 2, 'ipc'] });
    this.#children.set(id, child);
    return this.#answer(child, 'ready');
  }

  ask<Type extends Answer['type']>(
    id: string,
    order: Order,
    type: Type,
  ): Promise<AnswerOfType<Answer, Type>> {
    const child = this.#child(id);
    const answer = this.#answer(child, type);
    child.send(order);
    return answer;
  }

  signal(id: string, signal: 'SIGSTOP' | 'SIGCONT'): void {
    this.#child(id).kill(signal);
  }

  /** Sends SIGKILL at once, and resolves when the process has exited. */
  kill(id: string): Promise<void> {
    const child = this.#child(id);
    this.#children.delete(id);
    return new Promise((resolve) => {
      child.once('exit', () => resolve());
      child.kill('SIGKILL');
    });
  }

  stop(): void {
    for (const id of this.alive) void this.kill(id);
  }

  #child(id: string): ChildProcess {
    const child = this.#children.get(id);
    assert(child !== undefined, `${id} is running`);
    return child;
  }

  #answer<Type extends string>(
    child: ChildProcess,
    type: Type,
  ): Promise<AnswerOfType<Answer, Type>> {
    return new Promise((resolve, reject) => {
      const died = (code: number | null): void => reject(new Error(`a member died (${code})`));
      child.once('exit', died);
      child.once('message', (message: TypedMessage) => {
        child.off('exit', died);
        if (message.type === type) resolve(message as AnswerOfType<Answer, Type>);
        else if (message.type === 'failed') reject(new Error((message as FailureAnswer).error));
        else reject(new Error(`a member answered ${message.type} instead of ${type}`));
      });
    });
  }
}

/** In a member: its plan. The member exits when the benchmark's process is gone. */
export function memberPlan(): MemberPlan {
  process.on('disconnect', () => process.exit(0));
  return JSON.parse(process.argv[2] ?? '') as MemberPlan;
}

/** In a member: sends `ready`, and answers every order from then on. */
export function serveOrders<Order, Answer extends TypedMessage>(
  ready: NoInfer<AnswerOfType<Answer, 'ready'>>,
  executeOrder: (order: Order) => Promise<Answer>,
): void {
  const send = (answer: Answer | FailureAnswer): void => void process.send?.(answer);
  process.on('message', (order: Order) => {
    executeOrder(order).then(send, (error: unknown) =>
      send({ type: 'failed', error: String(error) }),
    );
  });
  send(ready);
}
