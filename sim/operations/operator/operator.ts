/** An operator at a terminal, who knows only what the commands print. */
import type { SpawnedNode } from '../../../src/actors/assembly/spawn.ts';
import type { GroupMember, GroupView, GuestStatus, MigrationStatus } from '../../../src/api.ts';
import type { Plan } from '../../../src/ports/placement.ts';
import { DwcpError, failed, type Outcome } from '../../../src/util/errors.ts';
import { SHARED_VOLUME } from '../../hypervisor/disk/storage.ts';
import type { LabelledStream } from '../../world/decisions.ts';
import type { SimHost } from '../../world/world.ts';
import { SECOND_US, type Site } from '../site/site.ts';
import { type Call, type Command, type ResultOf, send } from './commands.ts';
import { perform, type Script, wait } from './script.ts';

const TYPING_US = 300;
const AGENT_POLL_US = 200_000;

export class Operator {
  readonly site: Site;
  readonly random: LabelledStream;

  constructor(site: Site, name: string) {
    this.site = site;
    this.random = site.world.random(`operator/${name}`);
  }

  chance(percent: number): boolean {
    return this.random.below(100) < percent;
  }

  pick<T>(choices: readonly T[]): T | undefined {
    return choices.length === 0 ? undefined : choices[this.random.below(choices.length)];
  }

  /** A time between two numbers of seconds. */
  drawUs(min: number, max: number): number {
    return this.random.between(Math.round(min * SECOND_US), Math.round(max * SECOND_US));
  }

  *sleep(minSeconds: number, maxSeconds: number = minSeconds): Script {
    const { world } = this.site;
    const atUs = world.nowUs + this.drawUs(minSeconds, maxSeconds);
    yield* wait<void>((resume) => world.schedule(atUs, 'sleep', 'operator', null, () => resume()));
  }

  /** Runs a script beside this operator's own. It may outlive that, but not the time of the faults. */
  meanwhile(script: Script): void {
    const { world, scriptEndsAtHealing } = this.site;
    const end = perform(world, script, () => scriptEndsAtHealing.delete(end));
    scriptEndsAtHealing.add(end);
  }

  /** The hosts whose agent answers. */
  get agents(): readonly SimHost[] {
    return this.site.world.hosts.filter((host) => this.#node(host) !== null);
  }

  /** `dwcp vm list` */
  listed(host: SimHost, vm: string): GuestStatus | null {
    return this.#node(host)?.view.guests.get(vm) ?? null;
  }

  /** `dwcp migrations` */
  migrations(host: SimHost): readonly MigrationStatus[] {
    return [...(this.#node(host)?.view.migrations.values() ?? [])];
  }

  /** `dwcp status` */
  status(host: SimHost): GroupView | null {
    return this.#node(host)?.ownership.group() ?? null;
  }

  /** `dwcp status --json` */
  ownerOf(host: SimHost, vm: string): SimHost | null {
    const owner = this.#node(host)?.ownership.get(vm)?.owner;
    return owner === undefined ? null : this.site.world.hostNamed(owner);
  }

  /** `dwcp group list` */
  members(host: SimHost): readonly GroupMember[] {
    return this.#node(host)?.members() ?? [];
  }

  /** `dwcp plan list` */
  plans(host: SimHost): readonly Plan[] {
    return this.#node(host)?.placement.plans.displayedPlans() ?? [];
  }

  /** What `info block` at the VM's monitor shows. */
  hasLocalDisk(vm: string): boolean {
    const images = this.site.copies.of(vm).flatMap(({ process }) => process.block.images);
    return images.some(({ path }) => !path.startsWith(SHARED_VOLUME));
  }

  /** Asks every host for its list. */
  hostOf(vm: string): SimHost | undefined {
    return this.agents.find((host) => this.listed(host, vm) !== null);
  }

  *run<C extends Command>(host: SimHost, command: C): Script<Outcome<ResultOf<C['type']>>> {
    return yield* wait((resume) => this.begin(host, command, resume));
  }

  /** Calls `done` exactly once, even if the agent is down or dies. */
  begin<C extends Command>(
    host: SimHost,
    command: C,
    done: (outcome: Outcome<ResultOf<C['type']>>) => void,
  ): void {
    const { world, journal, agents } = this.site;
    const node = agents.node(host);
    if (node === null) return done(failed(noAgent(host)));
    const call: Call = { host, command, beganUs: world.nowUs };
    const { incarnation } = host;
    let isAnswered = false;
    const answer = (outcome: Outcome<unknown>): void => {
      if (isAnswered) return;
      isAnswered = true;
      const printed = outcome.ok ? 'done' : outcome.error.message;
      world.schedule(world.nowUs, 'answer', host.name, `${command.type}: ${printed}`, () => {});
      journal.record('answered', host, { call, outcome });
      done(outcome as Outcome<ResultOf<C['type']>>);
    };
    const watch = (): void => {
      if (host.incarnation !== incarnation) answer(failed(noAgent(host)));
      if (!isAnswered) world.schedule(world.nowUs + AGENT_POLL_US, 'wait', 'operator', null, watch);
    };
    journal.record('asked', host, { call });
    host.after(TYPING_US, 'command', () => send(node, command, answer), command);
    watch();
  }

  #node(host: SimHost): SpawnedNode | null {
    return host.paused || this.site.machine(host).isHung ? null : this.site.agents.node(host);
  }
}

function noAgent({ name }: SimHost): DwcpError {
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `the agent of ${name} does not answer`);
}
