/**
 * One ownership state machine that several hosts share without a replicated log, for testing users
 * of the {@link Ownership} port. Commands are applied through `defer`, in the order they were
 * proposed.
 */

import type { GroupView, Ownership } from '../../../src/ports/group/ownership.ts';
import type {
  OwnershipAnswer,
  OwnershipCommand,
  VmOwnership,
} from '../../../src/ports/ownership/types.ts';
import { decodeAnswer, encodeCommand } from '../../../src/protocols/ownership/codec.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { isStopping } from '../../../src/protocols/vms/restart/wanted.ts';
import { assert } from '../../../src/util/assert.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../src/util/errors.ts';
import { HEALTHY_RAFT_CLUSTER } from '../../util/group-view.ts';

export interface InstantOwnershipOptions {
  readonly hosts: readonly string[];
  /** Runs its argument later, never inside the call. */
  readonly defer: (run: () => void) => void;
}

type Listener = (vm: string, now: VmOwnership | null) => void;

interface Waiting {
  readonly command: OwnershipCommand;
  readonly timeoutMs: number | null;
  readonly done: Completion<OwnershipAnswer>;
}

export class InstantOwnership {
  readonly wokenBy: Set<string> = new Set();
  readonly #hosts: readonly string[];
  readonly #defer: (run: () => void) => void;
  readonly #machine: OwnershipMachine;
  readonly #listeners: Listener[] = [];
  #waiting: Waiting[] = [];
  #hasQuorum = true;
  #applied = 0;

  constructor({ hosts, defer }: InstantOwnershipOptions) {
    this.#hosts = hosts;
    this.#defer = defer;
    this.#machine = new OwnershipMachine({
      onChange: (vm, now) => {
        for (const listener of this.#listeners) listener(vm, now);
      },
    });
  }

  get hasQuorum(): boolean {
    return this.#hasQuorum;
  }

  /**
   * Without a quorum, commands that may wait are queued and the others are refused. When the quorum
   * returns, the queued commands are applied.
   */
  set hasQuorum(hasQuorum: boolean) {
    this.#hasQuorum = hasQuorum;
    if (!hasQuorum) return;
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const one of waiting) this.#defer(() => this.#run(one));
  }

  get(vm: string): VmOwnership | null {
    return this.#machine.get(vm);
  }

  /** Applies a command that no running host proposed, such as one from before a restart. */
  apply({ event: _, ...command }: OwnershipCommand): OwnershipAnswer {
    this.#applied += 1;
    const answer = decodeAnswer(this.#machine.execute(encodeCommand(command)));
    assert(answer !== null, 'an answer can be read');
    return answer;
  }

  /** The Ownership port for one host. */
  portOf(host: string): Ownership {
    assert(this.#hosts.includes(host), `${host} is of the group`);
    return {
      propose: (commands, timeoutMs, done) => {
        for (const command of commands) {
          const onAnswer = command === commands.at(-1) ? done : () => {};
          this.#defer(() => this.#run({ command, timeoutMs, done: onAnswer }));
        }
      },
      wake: () => void this.wokenBy.add(host),
      get: (vm) => this.#machine.get(vm),
      list: () => this.#machine.list(),
      onChange: (listener) => void this.#listeners.push(listener),
      group: () => this.#group(),
      isStopping: (vm) => isStopping(vm, { log: () => this.#machine }),
      history: (vm) => this.#machine.histories.get(vm),
      highestRetiredEpoch: () => this.#machine.highestUnregisteredVmEpoch,
    };
  }

  #run(one: Waiting): void {
    if (this.#hasQuorum) return one.done(succeeded(this.apply(one.command)));
    if (one.timeoutMs === null) {
      this.#waiting.push(one);
      return;
    }
    one.done(failed(new DwcpError('ERR_DWCP_NO_QUORUM', 'the group has no majority here')));
  }

  #group(): GroupView {
    return {
      ...HEALTHY_RAFT_CLUSTER,
      voters: this.#hosts,
      leader: this.#hasQuorum ? (this.#hosts[0] ?? null) : null,
      term: 1,
      commitIndex: this.#applied,
      appliedIndex: this.#applied,
      problem: this.#hasQuorum ? null : 'no majority of the group answers',
    };
  }
}
