/** The true state of a fleet beside its hosts' beliefs. The checkers judge by these notes. */
import type { MembershipEffect } from '../../src/protocols/membership/types.ts';
import type { SimHost } from '../world/host.ts';
import type { World } from '../world/world.ts';
import type { Fleet } from './fleet.ts';

interface Truth {
  /** Since when it is down, paused, or has trouble with most others; null: it is there. */
  absentUs: number | null;
  /** The last absence that is over. */
  lastAbsence: { readonly fromUs: number; readonly toUs: number } | null;
  presentUs: number;
  /** When the host last ran, or joined. A host with lossy links is absent, and may still be heard. */
  ranUs: number;
}

export interface Death {
  readonly member: string;
  readonly by: string;
  readonly atUs: number;
  /** How long the member had been absent in one piece, until now or until shortly before. */
  readonly absentUs: number;
  /** Whether anybody was cut off shortly before. */
  readonly wasCut: boolean;
  /** How long the declaring host had been awake without hearing anybody. */
  readonly aloneUs: number;
}

/** An objection is under way for so long. */
const OBJECTION_US = 4_000_000;
const JUST_BACK_US = 2_000_000;
/** The time within which the losses of a partition are repaired. */
const AFTER_CUT_US = 30_000_000;

export class FleetWatch {
  /** First declarations that no checker has looked at yet. */
  readonly deaths: Death[] = [];
  /** Messages of each host within the running second, and the most in one. */
  readonly sentMost: { host: string; messages: number } = { host: '', messages: 0 };
  /** The highest incarnation that any host acted on. */
  incarnationMax = 0;
  readonly #world: World;
  readonly #fleet: Fleet;
  readonly #truths = new Map<string, Truth>();
  /** Declared deaths by member and incarnation. A repetition, however late, is no declaration. */
  readonly #declared = new Set<string>();
  readonly #sent = new Map<string, number>();
  readonly #heardUs = new Map<string, number>();
  #secondUs = 0;
  #cutUs = Number.NEGATIVE_INFINITY;

  constructor(world: World, fleet: Fleet) {
    this.#world = world;
    this.#fleet = fleet;
    for (const { name } of world.hosts) {
      const truth = { absentUs: null, lastAbsence: null, presentUs: 0, ranUs: 0 };
      this.#truths.set(name, truth);
    }
  }

  sent({ name }: SimHost): void {
    const { nowUs } = this.#world;
    if (nowUs - this.#secondUs >= 1_000_000) {
      this.#secondUs = nowUs;
      this.#sent.clear();
    }
    // A host that slept answers all waiting requests at once.
    const { absentUs, presentUs } = this.#truths.get(name) as Truth;
    if (absentUs !== null || nowUs - presentUs < JUST_BACK_US) return;
    const messages = (this.#sent.get(name) ?? 0) + 1;
    this.#sent.set(name, messages);
    if (messages > this.sentMost.messages) Object.assign(this.sentMost, { host: name, messages });
  }

  heard({ name }: SimHost): void {
    this.#heardUs.set(name, this.#world.nowUs);
  }

  changed(
    { name: by }: SimHost,
    effect: MembershipEffect & { type: 'changed' },
    isHearsay: boolean,
  ): void {
    const { member, health, incarnation } = effect;
    const { nowUs } = this.#world;
    this.incarnationMax = Math.max(this.incarnationMax, incarnation);
    this.#world.sometimes('a host was suspected', health === 'suspect');
    if (health !== 'dead' || isHearsay) return;
    this.#world.sometimes('a host was declared dead');
    const death = `${member} ${incarnation}`;
    if (this.#declared.has(death)) return;
    this.#declared.add(death);
    const wasCut = nowUs - this.#cutUs < AFTER_CUT_US;
    const aloneUs = nowUs - (this.#heardUs.get(by) ?? 0);
    this.deaths.push({ member, by, atUs: nowUs, absentUs: this.#absence(member), wasCut, aloneUs });
  }

  /** Restarts the member's history, because the others know the member only from now on. */
  joined(member: string): void {
    const { nowUs } = this.#world;
    const truth = this.#truths.get(member) as Truth;
    truth.presentUs = nowUs;
    truth.ranUs = nowUs;
    if (truth.absentUs !== null) truth.absentUs = nowUs;
    for (const death of this.#declared) {
      if (death.startsWith(`${member} `)) this.#declared.delete(death);
    }
  }

  look(): void {
    const { nowUs, hosts, network } = this.#world;
    if (!network.isWhole) this.#cutUs = nowUs;
    for (const host of hosts) {
      const truth = this.#truths.get(host.name) as Truth;
      if (!host.up || host.paused) this.heard(host);
      else truth.ranUs = nowUs;
      const isThere = host.up && !host.paused && !this.#isShunned(host);
      if (isThere && truth.absentUs !== null) {
        truth.lastAbsence = { fromUs: truth.absentUs, toUs: nowUs };
        truth.presentUs = nowUs;
        truth.absentUs = null;
      }
      if (!isThere) truth.absentUs ??= nowUs;
    }
  }

  /** Members that have been down or paused for so long, while nobody was cut off. */
  awayFor(us: number): readonly string[] {
    const { nowUs } = this.#world;
    if (nowUs - this.#cutUs < us + AFTER_CUT_US) return [];
    return [...this.#fleet.members].filter((name) => {
      const { ranUs } = this.#truths.get(name) as Truth;
      return nowUs - ranUs >= us;
    });
  }

  /** Members that have been there for so long. */
  thereFor(us: number): readonly string[] {
    const { nowUs } = this.#world;
    return [...this.#fleet.members].filter((name) => {
      const { absentUs, presentUs } = this.#truths.get(name) as Truth;
      return absentUs === null && nowUs - presentUs >= us;
    });
  }

  /** Cut off by faults of single links, as happens in small groups. */
  #isShunned(host: SimHost): boolean {
    const { members } = this.#fleet;
    const others = this.#world.network.troubledWith(host);
    if (others.size === 0) return false;
    const troubled = [...others].filter((index) => members.has(this.#world.hostAt(index).name));
    return troubled.length * 2 >= members.size - 1;
  }

  #absence(member: string): number {
    const { nowUs } = this.#world;
    const { absentUs, lastAbsence } = this.#truths.get(member) as Truth;
    const now = absentUs === null ? 0 : nowUs - absentUs;
    if (lastAbsence === null || nowUs - lastAbsence.toUs > OBJECTION_US) return now;
    return Math.max(now, lastAbsence.toUs - lastAbsence.fromUs);
  }
}
