/** A simulated cluster whose data directories a test can replace, and whose applied logs it can reach. */
import assert from 'node:assert/strict';
import { BASE_PROTOCOLS } from '../../../src/actors/assembly/spawn.ts';
import { AppliedLog } from '../../../src/actors/consensus/applied-log.ts';
import type { PeerProtocol } from '../../../src/actors/protocols.ts';
import { discardingActor } from '../../../src/actors/router.ts';
import type { ClusterView } from '../../../src/ports/group/ownership.ts';
import type { EngineName, OwnershipAnswer } from '../../../src/ports/ownership/types.ts';
import type { Outcome } from '../../../src/util/errors.ts';
import { Group, refusal } from '../agent-group.ts';

type Files = Readonly<Record<string, Uint8Array>>;

export class WatchedCluster {
  readonly group: Group;
  /** Hosts that are configured to join, and not to bootstrap. */
  readonly joining: Set<string> = new Set();
  /** Each line is "host: message". */
  readonly logged: string[] = [];
  readonly #logs = new Map<string, AppliedLog>();

  constructor(
    hosts: readonly string[],
    consensus: EngineName = 'raft',
    voters: readonly string[] = hosts,
  ) {
    const spy: PeerProtocol = {
      routePrefix: 'spy',
      spawn: (_, { self, applied }) => {
        assert.ok(applied instanceof AppliedLog);
        this.#logs.set(self, applied);
        return discardingActor();
      },
    };
    this.group = new Group(hosts, voters, [], {
      protocols: () => [...BASE_PROTOCOLS, spy],
      group: ({ name }) => (this.joining.has(name) ? { voters: [], join: true } : { consensus }),
      onLog: ({ name }, _, message) => void this.logged.push(`${name}: ${message}`),
    });
  }

  log(host: string): AppliedLog {
    return this.#logs.get(host) ?? assert.fail(`${host} has started`);
  }

  view(host: string): ClusterView | null {
    return this.group.runs(host) ? (this.group.node(host).ownership.group().cluster ?? null) : null;
  }

  /** Waits until `hosts` have one identity. */
  identityOf(hosts: readonly string[]): string {
    const identities = () => [...new Set(hosts.map((host) => this.view(host)?.identity ?? ''))];
    this.group.until(() => /^\w+$/.test(identities().join()), `${hosts} have one identity`, 60);
    return identities().join();
  }

  pass(seconds: number): void {
    const { world } = this.group;
    world.run(world.nowUs + seconds * 1_000_000);
    assert.equal(world.violation, null);
  }

  /** The error code of a registration, or `done`. */
  register(host: string, vm: string): string {
    const answers: Outcome<OwnershipAnswer>[] = [];
    const { ownership } = this.group.node(host);
    ownership.propose([{ type: 'register', vm, host }], 3_000, (answer) => answers.push(answer));
    this.group.until(() => answers.length > 0, 'an answer');
    return refusal(answers[0] ?? assert.fail());
  }

  backUp(host: string): Files {
    const files = Object.entries(this.group.host(host).disk.durableState());
    return Object.fromEntries(files.map(([name, bytes]) => [name, bytes.slice()]));
  }

  /** Restarts the agent on these files, and allows it to halt from now on. */
  restartOn(name: string, files: Files): void {
    const host = this.group.host(name);
    this.group.agents.dismissed.add(name);
    this.group.agents.haltedHosts.delete(name);
    this.group.agents.restart(host);
    host.disk.replace(files);
  }

  /** Returns the function that heals the partition. */
  isolate(name: string): () => void {
    const { network } = this.group.world;
    const side = [this.group.host(name).index];
    network.cut(side, false, 1);
    return () => network.cut(side, false, -1);
  }
}
