/**
 * Authorizes ownership commands under PBFT: a host may only submit commands about itself. It cannot
 * give away another host's VM, claim that another host stopped or received a VM, or consent on
 * another host's behalf.
 */

import type { OwnershipCommand, OwnershipRefusal } from '../../ports/ownership/types.ts';
import { assert } from '../../util/assert.ts';
import type { SignedCommandApplication } from '../consensus/application.ts';
import { decodeCommand, encodeAnswer } from './codec.ts';
import type { OwnershipMachine } from './machine.ts';

/**
 * The reply to a command that the cluster does not support yet. It equals the reply to a command
 * that cannot be decoded, so that all replicas give the same result.
 */
const UNKNOWN_COMMAND_REPLY = { ok: false, code: 'unknownVm', vm: null } as const;

export class AuthorCheckingApplication implements SignedCommandApplication {
  readonly #machine: OwnershipMachine;

  constructor(machine: OwnershipMachine) {
    assert(machine.eraVoting.era.engine === 'pbft', 'the state machine is in a PBFT era');
    this.#machine = machine;
  }

  execute(bytes: Uint8Array, author: string): Uint8Array {
    const command = decodeCommand(bytes);
    if (command === null || requiredAuthorOf(command) === author)
      return this.#machine.execute(bytes);
    if (!this.#machine.supportsCommand(command)) return encodeAnswer(UNKNOWN_COMMAND_REPLY);
    const vm = 'vm' in command ? this.#machine.get(command.vm) : null;
    return encodeAnswer({ ok: false, code: wrongAuthorRefusal(command), vm });
  }

  encode(): Uint8Array {
    return this.#machine.encode();
  }

  restore(bytes: Uint8Array): void {
    this.#machine.restore(bytes);
  }
}

/** The only host that may submit this command, or null if no single host may. */
function requiredAuthorOf(command: OwnershipCommand): string | null {
  const { type } = command;
  if (type === 'setRole' || type === 'dismiss') return null;
  return command.type === 'prepare' ? command.from : command.host;
}

function wrongAuthorRefusal({ type }: OwnershipCommand): OwnershipRefusal {
  return type === 'commit' || type === 'abort' ? 'notDestination' : 'otherOwner';
}
