/** An upgraded log, with helpers for the commands of one VM's lifecycle. */
import assert from 'node:assert/strict';
import type { OpenImage } from '../../../src/ports/ownership/history.ts';
import type { EngineName, OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import { decodeAnswer, encodeCommand } from '../../../src/protocols/ownership/codec.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { buildStartNonce } from '../../../src/protocols/ownership/start-nonce.ts';

const HOSTS = ['a', 'b', 'c', 'd'];
export const VM = 'db';

export function image(file: string, more: Partial<OpenImage> = {}): OpenImage {
  return { drive: 'd0', file, format: 'raw', backingFiles: [], isShared: false, ...more };
}

export class LoggedVm {
  readonly machine: OwnershipMachine;
  #migrations = 0;

  constructor(engine: EngineName = 'raft', isUpgraded = true) {
    this.machine = new OwnershipMachine({ initialVoters: HOSTS, engine });
    for (const host of HOSTS)
      this.must({ type: 'begin', host, bootCount: 1, nonce: buildStartNonce(host, '1') });
    if (isUpgraded) this.upgrade();
  }

  upgrade(): void {
    this.must({ type: 'upgrade', host: 'a', identity: 'ab'.repeat(16) });
  }

  /** Encodes and applies the command. Returns `ok` or the refusal's code. */
  apply(command: OwnershipCommand): string {
    const answer = decodeAnswer(this.machine.execute(encodeCommand(command))) ?? assert.fail();
    return answer.ok ? 'ok' : answer.code;
  }

  must(command: OwnershipCommand): void {
    assert.equal(this.apply(command), 'ok');
  }

  get run(): { vm: string; epoch: number; host: string } {
    const { epoch, owner } = this.machine.get(VM) ?? assert.fail('no owner');
    return { vm: VM, epoch, host: owner };
  }

  start(host: string, ...images: OpenImage[]): this {
    this.must({ type: 'register', vm: VM, host });
    return this.report(...images);
  }

  report(...images: OpenImage[]): this {
    this.must({ type: 'ran', ...this.run, images });
    return this;
  }

  migrate(to: string, copiesDisks = false): this {
    const { vm, epoch, host: from } = this.run;
    this.#migrations += 1;
    const migrationId = `m${this.#migrations}`;
    const prepare = { type: 'prepare', vm, epoch, migrationId, from, to } as const;
    this.must(copiesDisks ? { ...prepare, copiesDisks } : prepare);
    this.must({ type: 'commit', vm, epoch, migrationId, host: to });
    return this;
  }

  claim(host: string): this {
    this.must({ type: 'claim', ...this.run, host, operator: 'ada' });
    return this;
  }

  stop(): this {
    this.must({ type: 'unregister', ...this.run });
    return this;
  }
}
