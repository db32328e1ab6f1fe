/** Simulated agents with one VM, and what operators and faults do to them. */
import assert from 'node:assert/strict';
import type { AgentOptions } from '../../../sim/agents/agent-options.ts';
import type { NodeMessage } from '../../../src/actors/node/node.ts';
import type { ClaimReceipt, ClaimTerms } from '../../../src/api.ts';
import type { Completion, Outcome } from '../../../src/util/errors.ts';
import { Group, refusal } from '../agent-group.ts';

export const VM = 'db';
export const THREE: readonly string[] = ['a', 'b', 'c'];
export const FIVE: readonly string[] = [...THREE, 'd', 'e'];

export class Site extends Group {
  constructor(hosts: readonly string[] = THREE, options: Partial<AgentOptions> = {}) {
    super(hosts, hosts, [], options);
    this.settles();
  }

  /** Waits until the running agents have a leader among them, and links only to each other. */
  settles(): void {
    const up = this.world.hosts.filter((host) => host.up).map(({ name }) => name);
    const isSettled = (name: string): boolean =>
      this.runs(name) &&
      up.includes(this.node(name).ownership.group().leader ?? '') &&
      this.node(name).view.links.size === up.length - 1;
    this.until(() => up.every(isSettled), `${up} have a leader`, 90);
    this.waits(2);
  }

  waits(seconds: number): void {
    this.world.run(this.world.nowUs + seconds * 1_000_000);
  }

  answer<T>(ask: (done: Completion<T>) => void): Outcome<T> {
    let answer: Outcome<T> | null = null;
    ask((outcome) => {
      answer = outcome;
    });
    this.until(() => answer !== null, 'an answer');
    return answer ?? assert.fail();
  }

  asks<T>(name: string, message: (done: Completion<T>) => NodeMessage): Outcome<T> {
    return this.answer((done) => this.node(name).actor.tell(message(done)));
  }

  start(name: string): string {
    const spec = { kind: 'memory', vm: VM, pageCount: 64, epoch: 1 } as const;
    return refusal(this.answer((done) => this.agents.launch(this.host(name), spec, done)));
  }

  stop(name: string): void {
    this.asks<void>(name, (done) => ({ type: 'stopGuest', guestName: VM, force: true, done }));
    this.until(() => this.node(name).ownership.get(VM) === null, 'the name is free');
  }

  claim(name: string, parameters: ClaimTerms = {}): Outcome<ClaimReceipt> {
    return this.asks(name, (done) => ({
      type: 'claim',
      guestName: VM,
      operator: 'ada',
      parameters,
      done,
    }));
  }

  giveUp(name: string, isConfirmedOff: boolean): string {
    return refusal(
      this.answer((done) => this.node(name).adoption.giveUpOwnership(VM, isConfirmedOff, done)),
    );
  }

  migrate(from: string, to: string): void {
    const migration = { guestName: VM, migrationId: 'm1', transferId: 1, done: () => {} };
    this.node(from).actor.tell({ type: 'migrate', ...migration, options: { to, verify: 'after' } });
  }

  /** Stops the world at the very event that makes `condition` true. */
  exactlyUntil(condition: () => boolean): void {
    this.world.run(this.world.nowUs + 30_000_000, condition);
    assert.ok(condition());
  }

  powerOff(name: string): void {
    this.host(name).crash();
    for (const process of this.agents.guests(this.host(name)).liveProcesses) process.kill();
  }

  boots(...names: readonly string[]): void {
    for (const name of names) this.agents.restart(this.host(name));
    this.until(() => names.every((name) => this.runs(name)), `${names} run`);
    this.settles();
  }

  /** Backs up the host's records. Returns a function that restores them over the newer ones. */
  backUp(name: string): () => void {
    const { disk } = this.host(name);
    const saved = Object.entries(disk.durableState());
    return () => {
      this.host(name).crash();
      this.host(name).restart();
      for (const file of Object.keys(disk.durableState())) disk.remove(file, () => {});
      this.waits(1);
      for (const [file, bytes] of saved) {
        this.answer((done) => disk.writeAt(file, 0, bytes, done));
        this.answer((done) => disk.fdatasync(file, done));
      }
      this.answer((done) => disk.syncDir(done));
      this.boots(name);
    };
  }

  /** The hosts that have a process of the VM; frozen ones in brackets. */
  copies(): string {
    const processes = this.agents.processesOf(VM);
    return processes.map(({ host, isExecuting }) => (isExecuting ? host : `(${host})`)).join(' ');
  }
}
