/** Records the true state of a fleet next to what its hosts believe, for the checkers. */
import type { MembershipEffect } from '../../src/protocols/membership/types.ts';
import type { SimHost, World } from '../world/world.ts';

interface HostGroundTruth {
  /**
   * Since when the host has been down, paused, or on bad links to most others. Null if it is
   * reachable.
   */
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
  /** The length of the member's current continuous absence, or of one that ended shortly before. */
  readonly absentUs: number;
  /** Whether there was a partition shortly before. */
  readonly wasCut: boolean;
  /** How long the declaring host had been running without receiving any message. */
  readonly aloneUs: number;
}

/** How long a refutation may take to spread. */
const OBJECTION_US = 4_000_000;
const JUST_BACK_US = 2_000_000;
/** The time within which the losses of a partition are repaired. */
const AFTER_CUT_US = 30_000_000;

export class FleetWatch {
  /** First declarations that no checker has looked at yet. */
  readonly deaths: Death[] = [];
  /** The most messages that any host sent in one second, and that host. */
  readonly peakSendRate: { host: string; messages: number } = { host: '', messages: 0 };
  /** The highest incarnation that any host acted on. */
  incarnationMax = 0;
  readonly #world: World;
  readonly #members: () => ReadonlySet<string>;
  readonly #groundTruths = new Map<string, HostGroundTruth>();
  /** Declared deaths, by member and incarnation. Only the first declaration of each counts. */
  readonly #declared = new Set<string>();
  readonly #sent = new Map<string, number>();
  readonly #lastContactUs = new Map<string, number>();
  #secondUs = 0;
  #cutUs = Number.NEGATIVE_INFINITY;

  constructor(world: World, members: () => ReadonlySet<string>) {
    this.#world = world;
    this.#members = members;
    for (const { name } of world.hosts) {
      const groundTruth = { absentUs: null, lastAbsence: null, presentUs: 0, ranUs: 0 };
      this.#groundTruths.set(name, groundTruth);
    }
  }

  sent({ name }: SimHost): void {
    const { nowUs } = this.#world;
    if (nowUs - this.#secondUs >= 1_000_000) {
      this.#secondUs = nowUs;
      this.#sent.clear();
    }
    // Ignore a host that has just resumed: it answers all queued requests at once.
    const { absentUs, presentUs } = this.#groundTruths.get(name) as HostGroundTruth;
    if (absentUs !== null || nowUs - presentUs < JUST_BACK_US) return;
    const messages = (this.#sent.get(name) ?? 0) + 1;
    this.#sent.set(name, messages);
    if (messages > this.peakSendRate.messages)
      Object.assign(this.peakSendRate, { host: name, messages });
  }

  recordContact({ name }: SimHost): void {
    this.#lastContactUs.set(name, this.#world.nowUs);
  }

  changed(
    { name: by }: SimHost,
    effect: MembershipEffect & { type: 'changed' },
    isSecondHand: boolean,
  ): void {
    const { member, health, incarnation } = effect;
    const { nowUs } = this.#world;
    this.incarnationMax = Math.max(this.incarnationMax, incarnation);
    this.#world.sometimes('a host was suspected', health === 'suspect');
    if (health !== 'dead' || isSecondHand) return;
    this.#world.sometimes('a host was declared dead');
    const death = `${member} ${incarnation}`;
    if (this.#declared.has(death)) return;
    this.#declared.add(death);
    const wasCut = nowUs - this.#cutUs < AFTER_CUT_US;
    const aloneUs = nowUs - (this.#lastContactUs.get(by) ?? 0);
    this.deaths.push({ member, by, atUs: nowUs, absentUs: this.#absence(member), wasCut, aloneUs });
  }

  /** Restarts the member's history, because the others know the member only from now on. */
  joined(member: string): void {
    const { nowUs } = this.#world;
    const groundTruth = this.#groundTruths.get(member) as HostGroundTruth;
    groundTruth.presentUs = nowUs;
    groundTruth.ranUs = nowUs;
    if (groundTruth.absentUs !== null) groundTruth.absentUs = nowUs;
    for (const death of this.#declared) {
      if (death.startsWith(`${member} `)) this.#declared.delete(death);
    }
  }

  poll(): void {
    const { nowUs, hosts, network } = this.#world;
    if (!network.isWhole) this.#cutUs = nowUs;
    for (const host of hosts) {
      const groundTruth = this.#groundTruths.get(host.name) as HostGroundTruth;
      if (!host.up || host.paused) this.recordContact(host);
      else groundTruth.ranUs = nowUs;
      const isReachable = host.up && !host.paused && !this.#isMostlyUnreachable(host);
      if (isReachable && groundTruth.absentUs !== null) {
        groundTruth.lastAbsence = { fromUs: groundTruth.absentUs, toUs: nowUs };
        groundTruth.presentUs = nowUs;
        groundTruth.absentUs = null;
      }
      if (!isReachable) groundTruth.absentUs ??= nowUs;
    }
  }

  /**
   * The members that have been down or paused for at least `us`. Empty if there was a recent
   * partition.
   */
  membersAbsentFor(us: number): readonly string[] {
    const { nowUs } = this.#world;
    if (nowUs - this.#cutUs < us + AFTER_CUT_US) return [];
    return [...this.#members()].filter((name) => {
      const { ranUs } = this.#groundTruths.get(name) as HostGroundTruth;
      return nowUs - ranUs >= us;
    });
  }

  /** The members that have been reachable for at least `us`. */
  membersReachableFor(us: number): readonly string[] {
    const { nowUs } = this.#world;
    return [...this.#members()].filter((name) => {
      const { absentUs, presentUs } = this.#groundTruths.get(name) as HostGroundTruth;
      return absentUs === null && nowUs - presentUs >= us;
    });
  }

  /**
   * True if per-link faults separate the host from at least half of the others, as happens in small
   * clusters.
   */
  #isMostlyUnreachable(host: SimHost): boolean {
    const members = this.#members();
    const others = this.#world.network.troubledWith(host);
    if (others.size === 0) return false;
    const troubled = [...others].filter((index) => members.has(this.#world.hostAt(index).name));
    return troubled.length * 2 >= members.size - 1;
  }

  #absence(member: string): number {
    const { nowUs } = this.#world;
    const { absentUs, lastAbsence } = this.#groundTruths.get(member) as HostGroundTruth;
    const now = absentUs === null ? 0 : nowUs - absentUs;
    if (lastAbsence === null || nowUs - lastAbsence.toUs > OBJECTION_US) return now;
    return Math.max(now, lastAbsence.toUs - lastAbsence.fromUs);
  }
}
