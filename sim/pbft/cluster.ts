/**
 * The PBFT members of one run, their Byzantine behaviours (lies), and the messages between them.
 */
import { faultyReplicasMax } from '../../src/protocols/consensus/quorum.ts';
import type {
  MemberId,
  Message,
  Pbft,
  PbftLimits,
  PbftStatus,
  PbftTiming,
} from '../../src/protocols/pbft/types.ts';
import type { KvInput } from '../checkers/models.ts';
import { PbftWatch } from '../checkers/pbft/watch.ts';
import { restartSoon } from '../models/supervisor.ts';
import type { LabelledStream } from '../world/decisions.ts';
import type { Request } from '../world/requests.ts';
import type { SimHost, World } from '../world/world.ts';
import { kvAnswer, kvCommand } from './kv.ts';
import { LIES, type Lie } from './lies.ts';
import { PbftMember } from './member.ts';
import { Outages } from './outages.ts';
import { PbftStore } from './store.ts';

export interface PbftClusterOptions {
  /** Wraps a member's core, so that a test can plant a bug. */
  readonly mutate: (pbft: Pbft, id: MemberId) => Pbft;
  /**
   * The share of runs with f + 1 Byzantine members. The cluster may then fork or stall, but the
   * culprits must be identified.
   */
  readonly conspiracyPermyriad: number;
  /** The names of the Byzantine behaviours to draw from. The default is all of `LIES`. */
  readonly lies: readonly string[];
}

interface Envelope {
  readonly from: MemberId;
  readonly side: number;
  readonly message: Message;
}

const ANSWERS_AFTER_HEALING = 5;

export class PbftCluster {
  readonly members: number;
  readonly liars: ReadonlyMap<MemberId, Lie>;
  readonly watch: PbftWatch;
  readonly mutate: PbftClusterOptions['mutate'];
  readonly timing: Partial<PbftTiming> = { requestTimeoutUs: 300_000, statusIntervalUs: 100_000 };
  readonly limits: Partial<PbftLimits>;
  readonly #world: World;
  readonly #outages: Outages;
  readonly #stores = new Map<string, PbftStore>();
  #healed: { readonly answered: number; readonly sequence: number } | null = null;
  #hasProgressed = false;

  constructor(world: World, options: PbftClusterOptions) {
    this.#world = world;
    this.#outages = new Outages(world);
    this.members = world.hosts.length;
    this.mutate = options.mutate;
    const random = world.random('pbft/variation');
    this.limits = { chunkBytes: 64 + random.below(512) };
    this.liars = drawLiars(random, this.members, options);
    this.watch = new PbftWatch(world, this.members, new Set(this.liars.keys()));
  }

  /** The hosts that clients may ask. A Byzantine host would lie to its own clients too. */
  get honest(): readonly SimHost[] {
    return this.#world.hosts.filter(({ index }) => !this.liars.has(index + 1));
  }

  boot(host: SimHost): void {
    const lie = this.liars.get(host.index + 1);
    const sides = lie?.hasTwin ? [0, 1] : [0];
    const cores = sides.map((side) => new PbftMember(this, host, side, this.#storeOf(host, side)));
    host.state = cores[0];
    host.on<Envelope>('pbft', ({ from, side, message }) => {
      // A Byzantine member ignores the statements that its peers remind it of after a restart.
      if (lie !== undefined && message.type === 'reminder') {
        for (const core of cores) core.receive(from, { type: 'reminder', word: null });
        return;
      }
      const receivingSide = this.liars.get(from)?.hasTwin ? side : this.#sideOf(from);
      const core = cores.length === 1 ? cores[0] : cores[receivingSide];
      core?.receive(from, message);
    });
    host.on<Request<KvInput>>('kv', (request) => {
      cores[0]?.propose(kvCommand(request), (bytes) => {
        const answer = kvAnswer(bytes);
        if (answer !== null) host.reply(request, answer.output);
      });
    });
  }

  send(host: SimHost, from: PbftMember, to: MemberId, message: Message): void {
    const lie = this.liars.get(from.id);
    const isForTwin =
      message.type !== 'recollect' &&
      lie?.hasTwin &&
      !this.liars.get(to)?.hasTwin &&
      this.#sideOf(to) !== from.side;
    if (isForTwin) return;
    const outgoing = lie?.tell(host.random('lies'), from.id, to, message) ?? {
      messages: [message],
      delayUs: 0,
    };
    const deliver = (): void => {
      for (const each of outgoing.messages) {
        if (this.#healed === null && this.#outages.loses(from.id, to, each)) continue;
        const envelope: Envelope = { from: from.id, side: from.side, message: each };
        host.send(`host-${to - 1}/pbft`, envelope);
      }
    };
    if (outgoing.delayUs === 0) deliver();
    else host.after(outgoing.delayUs, 'late', deliver);
  }

  onHalted(host: SimHost): void {
    this.#world.sometimes('a member halted');
    restartSoon(host, () => this.boot(host));
  }

  statusOf({ state }: SimHost): PbftStatus | null {
    return state instanceof PbftMember ? state.pbft.status() : null;
  }

  /**
   * Whether, since the first call, clients got answers and every honest member executed a new
   * batch.
   */
  hasProgressed(answered: number): boolean {
    this.#healed ??= { answered, sequence: this.watch.furthest };
    const { sequence } = this.#healed;
    this.#hasProgressed ||=
      answered >= this.#healed.answered + ANSWERS_AFTER_HEALING &&
      this.honest.every((host) => (this.statusOf(host)?.executed ?? 0) > sequence);
    return this.#hasProgressed;
  }

  finalState(): unknown {
    return [...this.#stores].map(([name, { records }]) => [name, records.length]);
  }

  /** Which of a duplicated member's two cores (see the Twins test) communicates with `member`. */
  #sideOf(member: MemberId): number {
    return member % 2;
  }

  #storeOf(host: SimHost, side: number): PbftStore {
    const name = `${host.name}/${side}`;
    const known = this.#stores.get(name);
    known?.crash(host.random('pbft-disk'));
    const store = known ?? new PbftStore();
    this.#stores.set(name, store);
    return store;
  }
}

function drawLiars(
  random: LabelledStream,
  members: number,
  { lies, conspiracyPermyriad }: PbftClusterOptions,
): ReadonlyMap<MemberId, Lie> {
  const isConspiracy = random.chance(conspiracyPermyriad);
  const count = faultyReplicasMax(members) + (isConspiracy ? 1 : 0);
  const liars = new Map<MemberId, Lie>();
  while (liars.size < count) {
    const name = isConspiracy ? 'twin' : (lies[random.below(lies.length)] ?? 'twin');
    const lie = LIES[name];
    if (lie !== undefined) liars.set(1 + random.below(members), lie);
  }
  return liars;
}
