/** Complete agents in a fault-free simulated world, driven by operator commands. */
import assert from 'node:assert/strict';
import type { AgentOptions } from '../../sim/agents/agent-options.ts';
import { SimAgents } from '../../sim/agents/agents.ts';
import { calmPlan, World } from '../../sim/index.ts';
import type { SimHost } from '../../sim/world/world.ts';
import type { SpawnedNode } from '../../src/actors/assembly/spawn.ts';
import type { GroupChangeMessage } from '../../src/actors/consensus/changes.ts';
import type { GroupChange, GroupMember } from '../../src/api.ts';
import type { OwnershipAnswer, OwnershipCommand } from '../../src/ports/ownership/types.ts';
import type { Completion, Outcome } from '../../src/util/errors.ts';

const SECOND_US = 1_000_000;

export class Group {
  readonly world: World;
  readonly agents: SimAgents;

  constructor(
    hosts: readonly string[],
    voters: readonly string[],
    strangers: readonly string[] = [],
    options: Partial<AgentOptions> = {},
    seed = 1,
  ) {
    this.world = new World({ seed, plan: calmPlan, hosts: [...hosts], clients: [] });
    this.agents = new SimAgents(this.world, { voters, strangers, ...options });
    for (const host of this.world.hosts) this.agents.boot(host);
  }

  node(name: string): SpawnedNode {
    return this.agents.node(this.host(name)) ?? assert.fail(`${name} runs`);
  }

  until(condition: () => boolean, what: string, seconds: number = 30): void {
    const endUs = this.world.nowUs + seconds * SECOND_US;
    while (!condition()) {
      assert.ok(this.world.nowUs < endUs, `never happened: ${what}`);
      assert.equal(this.world.violation, null);
      this.world.run(this.world.nowUs + 10_000);
    }
  }

  host(name: string): SimHost {
    return this.world.hostNamed(name);
  }

  runs(name: string): boolean {
    return this.agents.node(this.host(name)) !== null;
  }

  /** Registers a VM for the host. This succeeds only if the cluster has a quorum. */
  adopts(name: string, vm: string): void {
    this.commits(name, { type: 'register', vm, host: name });
    assert.equal(this.node(name).ownership.get(vm)?.owner, name);
  }

  commits(name: string, command: OwnershipCommand): void {
    let answer: Outcome<OwnershipAnswer> | null = null;
    this.node(name).ownership.propose([command], 20_000, (outcome) => {
      answer = outcome;
    });
    const what = `${name} commits ${command.type}`;
    this.until(() => answer !== null, what);
    assert.equal((answer as Outcome<OwnershipAnswer> | null)?.ok, true, what);
  }

  votes(name: string): string {
    const members = this.node(name).members();
    return members.map(({ host, vote }) => `${host} ${vote}`).join(', ');
  }

  change(name: string, change: GroupChange): Outcome<readonly GroupMember[]> {
    return this.#ask(name, (done) => ({ type: 'change', change, done }));
  }

  /** Joins `name` to the cluster of the host that listens at the address `other`. */
  join(name: string, other: string, port: number = 7000): Outcome<readonly GroupMember[]> {
    const address = { host: other, port };
    return this.#ask(name, (done) => ({ type: 'join', address, done }));
  }

  #ask(
    name: string,
    message: (done: Completion<readonly GroupMember[]>) => GroupChangeMessage,
  ): Outcome<readonly GroupMember[]> {
    let answer: Outcome<readonly GroupMember[]> | null = null;
    const asked = message((outcome) => {
      answer = outcome;
    });
    assert.equal(this.node(name).changes.tell(asked), 'accepted');
    this.until(() => answer !== null, `an answer to ${asked.type}`, 60);
    return answer ?? assert.fail();
  }
}

export function refusal(outcome: Outcome<unknown>): string {
  return outcome.ok ? 'done' : outcome.error.code;
}
