/**
 * The `cluster` scenario: replica and owner actors on the production log format, with clients that
 * change the owners of VMs.
 */
import type { OwnershipAnswer, VmOwnership } from '../../src/ports/ownership/types.ts';
import type { Outcome } from '../../src/util/errors.ts';
import { type GroupOptions, type Member, SimGroup } from '../agents/group.ts';
import { checkers } from '../checkers/checkers.ts';
import {
  type OwnershipInput,
  type OwnershipOutput,
  ownershipModel,
  type VmCommand,
} from '../checkers/ownership-model.ts';
import type { ClientCall } from '../world/clients.ts';
import type { LabelledStream } from '../world/decisions.ts';
import type { Fault, FaultKind } from '../world/fault-plan.ts';
import type { Run, Scenario } from '../world/scenario.ts';
import type { Checker } from '../world/violation.ts';
import type { SimHost, World } from '../world/world.ts';

const VMS = 4;
/**
 * An extra VM that is registered and unregistered repeatedly. The checker `epochs` verifies that no
 * epoch is reused.
 */
const PASSING_VM = 'vm-passing';
const PASS_EVERY = 10;
/**
 * A flood of new sessions precedes one operation, drawn from this many. About a third of all runs
 * get that far.
 */
const CROWD_AMONG = 4_000;
const TIMEOUT_MS = 600;
const ANSWERS_AFTER_HEALING = 5;
const HOSTS = [3, 3, 3, 4, 5];
const MODELS: readonly (readonly FaultKind[])[] = [
  ['partition', 'clog', 'loss'],
  ['crash', 'pause'],
  ['clock'],
  ['disk-stall', 'disk-full', 'disk-fsync-error'],
  ['disk-bit-rot', 'disk-misdirect'],
];

/** So that a one-minute run reaches full windows, compaction and chunked snapshots. */
export const SMALL_LIMITS = {
  messageBytes: 2_048,
  inflightMessages: 8,
  inflightBytes: 8_192,
  waitingReads: 64,
  snapshotChunkBytes: 256,
  snapshotEveryEntries: 64,
  keptTailEntries: 16,
};

const DEFAULT_OPTIONS: Partial<GroupOptions> = { limits: SMALL_LIMITS };

/**
 * The random draws for one operation. `input` is chosen only at call time, from the state known to
 * the asked host.
 */
interface DrawnRequest {
  readonly draw: number;
  readonly serial: number;
  readonly other: number;
  input: OwnershipInput;
}

interface Question {
  readonly from: string;
  readonly input: OwnershipInput;
}

class ClusterRun {
  readonly group: SimGroup;
  readonly #world: World;
  /** The requests already received, so that a duplicate from the network is ignored. */
  readonly #receivedRequests = new Set<string>();
  readonly #crowdAt: number;
  #answeredBefore: number | null = null;
  #executedBefore: number | null = null;

  constructor(world: World, options: Partial<GroupOptions>) {
    this.#world = world;
    this.#crowdAt = world.random('crowd').below(CROWD_AMONG);
    this.group = new SimGroup(world, { ...DEFAULT_OPTIONS, ...options }, (host, member) =>
      this.#serve(host, member),
    );
    world.faultHandlers.set('disk-bit-rot', (fault) => this.#damage(fault));
    world.faultHandlers.set('disk-misdirect', (fault) => this.#damage(fault));
  }

  #serve(host: SimHost, member: Member): void {
    host.on<Question>('owner', ({ from, input }) => {
      // A real caller submits each command once. A network duplicate would take effect twice, and
      // the history would no longer be linearizable.
      if (this.#receivedRequests.has(from)) return;
      this.#receivedRequests.add(from);
      if (input.op === 'read') return this.#read(host, member, input.vm, from);
      member.ownership.propose([input.command], TIMEOUT_MS, (outcome) => {
        if (outcome.ok) host.send(from, outputOf(outcome.value));
      });
    });
  }

  #read(host: SimHost, member: Member, vm: string, from: string): void {
    member.replica.tell({
      type: 'read',
      guarantee: { kind: 'linearizable' },
      timeoutMs: TIMEOUT_MS,
      done: (outcome: Outcome<unknown>) => {
        if (outcome.ok) host.send(from, stateOf(null, member.ownership.get(vm)));
      },
    });
  }

  /**
   * Damages the disks of at most a minority of the hosts over the whole run, so that an intact copy
   * of all data remains.
   */
  #damage(fault: Fault): boolean {
    if (fault.kind !== 'disk-bit-rot' && fault.kind !== 'disk-misdirect') return false;
    const host = this.#world.hostAt(fault.host);
    const { damaged } = this.group;
    const most = Math.floor((this.#world.hosts.length - 1) / 2);
    if (!damaged.has(host) && damaged.size >= most) return false;
    if (fault.kind === 'disk-misdirect') host.disk.misdirected += 1;
    else if (!host.disk.rot()) return false;
    damaged.add(host);
    return true;
  }

  perform(node: SimHost, id: number, asked: DrawnRequest, done: (output: unknown) => void): void {
    const { hosts } = this.#world;
    const host = hosts[asked.other % hosts.length] as SimHost;
    const known = this.group.member(host)?.ownership ?? null;
    if (asked.serial === this.#crowdAt) this.group.crowd();
    if (known !== null && asked.serial % PASS_EVERY === 0) this.#pass(host.name, known);
    const vm = `vm-${asked.serial % VMS}`;
    asked.input = chooseCommand(asked, vm, host.name, hosts, known?.get(vm) ?? null);
    node.on<OwnershipOutput>(`${id}`, done);
    const question: Question = { from: `${node.name}/${id}`, input: asked.input };
    node.send(`${host.name}/owner`, question);
  }

  #pass(host: string, ownership: Member['ownership']): void {
    // Wait until the clients' VMs exist. Unregistering a VM raises the first epoch of VMs
    // registered later, which the clients' model does not cover.
    for (let index = 0; index < VMS; index += 1) if (ownership.get(`vm-${index}`) === null) return;
    const vm = PASSING_VM;
    const known = ownership.get(vm);
    if (known === null)
      return ownership.propose([{ type: 'register', vm, host }], TIMEOUT_MS, () => {});
    const { owner, epoch } = known;
    ownership.propose([{ type: 'unregister', vm, host: owner, epoch }], TIMEOUT_MS, (outcome) => {
      this.#world.sometimes('a VM was unregistered', outcome.ok && outcome.value.ok);
    });
  }

  /**
   * Whether clients get answers again, and every undamaged member has applied the commands executed
   * up to that point.
   */
  progressed({ clients }: Run<DrawnRequest>): boolean {
    this.#answeredBefore ??= clients.answered;
    if (clients.answered < this.#answeredBefore + ANSWERS_AFTER_HEALING) return false;
    const { group } = this;
    // Fix the target once: clients keep sending commands, so a member may always lag behind the
    // newest.
    this.#executedBefore ??= group.log.highestExecuted;
    const executed = this.#executedBefore;
    return this.#world.hosts.every((host) => {
      const member = group.member(host);
      // A host whose disk was damaged may be unable to rejoin.
      if (member === null) return group.damaged.has(host);
      return member.appliedIndex >= executed || group.damaged.has(host);
    });
  }

  stuck({ clients }: Run<DrawnRequest>): string {
    const answers = clients.answered - (this.#answeredBefore ?? 0);
    const members = this.#world.hosts
      .map((host) => {
        const member = this.group.member(host);
        const status = member?.status;
        const where = `${status?.phase} ${status?.role} term ${status?.term} applied ${member?.appliedIndex}`;
        return `${host.name}: ${member === null ? 'down' : where}`;
      })
      .join('; ');
    return `${answers} answers, ${this.group.log.highestExecuted} executed, ${members}`;
  }

  /**
   * Checks that members with the same applied index have byte-identical states. Returns the
   * violation, or null.
   */
  differentStates(): string | null {
    const states = new Map<number, string>();
    for (const { application, appliedIndex } of this.group.members) {
      const bytes = Buffer.from(application.encode()).toString('hex');
      const known = states.get(appliedIndex) ?? bytes;
      if (known !== bytes) return `two members differ after they applied ${appliedIndex}`;
      states.set(appliedIndex, bytes);
    }
    return null;
  }
}

export function clusterScenario(
  change: Partial<GroupOptions> & { readonly name?: string } = {},
): Scenario<DrawnRequest> {
  const { name = 'cluster', ...options } = change;
  const runs = new WeakMap<World, ClusterRun>();
  const runOf = (world: World): ClusterRun => {
    const known = runs.get(world);
    if (known !== undefined) return known;
    const run = new ClusterRun(world, options);
    runs.set(world, run);
    return run;
  };
  const rule = (
    label: string,
    check: (run: ClusterRun) => string | null,
  ): Checker<Run<DrawnRequest>> => checkers.invariant(label, ({ world }) => check(runOf(world)));
  return {
    name,
    depth: 'log and actors',
    describe: 'the ownership log: replica and owner actors on the shipped log format, byte by byte',
    hosts: 3,
    boot: (host) => runOf(host.world).group.boot(host),
    stateOf: (host) => runs.get(host.world)?.group.member(host)?.status,
    clients: {
      next: (random: LabelledStream, serial: number): DrawnRequest => ({
        draw: random.below(100),
        serial,
        other: random.below(1_000),
        input: { op: 'read', vm: '' },
      }),
      perform: (node: SimHost, { id, input }: ClientCall<DrawnRequest>, done) => {
        runOf(node.world).perform(node, id, input, done);
      },
    },
    // Short enough to fit 1,000 operations, even though calls to a failed host wait for the full
    // time-out.
    workload: { timeoutUs: 800_000, thinkMaxUs: 200_000 },
    vary: (random) => ({
      hosts: HOSTS[random.below(HOSTS.length)] as number,
      workload: { clients: random.between(8, 12), operations: random.between(1_000, 1_500) },
    }),
    faults: MODELS.flat(),
    models: MODELS,
    faultyHostsMax: 3,
    checkers: [
      rule('group-log', ({ group }) => group.log.check()?.message ?? null),
      rule('epochs', ({ group }) => group.epochs.check()?.message ?? null),
      { name: 'same-state', audit: ({ world }) => toFinding(runOf(world).differentStates()) },
      linearizableOwnership(),
    ],
    progressed: (run) => runOf(run.world).progressed(run),
    unrecoverable: (run) => {
      run.world.violate('progress', `stuck: ${runOf(run.world).stuck(run)}`);
      return null;
    },
    probes: [
      ...['a leader was elected', 'a snapshot was restored', 'a replica halted'],
      ...['a VM was unregistered', 'strangers opened more sessions than the group keeps'],
    ],
  };
}

function linearizableOwnership(): Checker<Run<DrawnRequest>> {
  const checker = checkers.linearizability(ownershipModel);
  return {
    name: checker.name,
    audit: ({ world, clients }) => {
      const history = clients.history.map((each) => ({ ...each, input: each.input.input }));
      return checker.audit?.({ world, clients: { history } } as never) ?? null;
    },
  };
}

function toFinding(message: string | null): { readonly message: string } | null {
  return message === null ? null : { message };
}

function chooseCommand(
  { draw, serial }: DrawnRequest,
  vm: string,
  self: string,
  hosts: readonly SimHost[],
  known: VmOwnership | null,
): OwnershipInput {
  if (draw < 20) return { op: 'read', vm };
  const other = (hosts[serial % hosts.length] as SimHost).name;
  const epoch = (known?.epoch ?? 1) + (draw % 17 === 0 ? 1 : 0);
  const migrationId = known?.migration?.migrationId ?? `m${serial}`;
  return { op: 'command', vm, command: command() };

  function command(): VmCommand {
    if (draw < 30 || known === null) return { type: 'register', vm, host: self };
    if (draw < 60) {
      return {
        type: 'prepare',
        vm,
        epoch,
        migrationId: `m${serial}`,
        from: known.owner,
        to: other,
      };
    }
    if (draw < 80) {
      return { type: 'commit', vm, epoch, migrationId, host: known.migration?.to ?? other };
    }
    if (draw < 94) return { type: 'abort', vm, epoch, migrationId, host: known.owner, reason: '' };
    return { type: 'claim', vm, epoch, host: other, operator: `operator-${serial}` };
  }
}

function outputOf(answer: OwnershipAnswer): OwnershipOutput {
  return stateOf(answer.ok ? null : answer.code, answer.vm);
}

function stateOf(refused: string | null, vm: VmOwnership | null): OwnershipOutput {
  return {
    refused,
    owner: vm?.owner ?? null,
    epoch: vm?.epoch ?? null,
    migrationId: vm?.migration?.migrationId ?? null,
  };
}
