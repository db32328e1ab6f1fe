/** Passes events to every checker of a group with liars, and their findings to the world. */
import { decodeStatement } from '../../../src/protocols/pbft/statement.ts';
import type {
  Certificate,
  Conviction,
  Effect,
  MemberId,
  Pbft,
  PbftRecord,
  SignedStatement,
} from '../../../src/protocols/pbft/types.ts';
import { DOMAIN } from '../../pbft/group.ts';
import type { World } from '../../world/world.ts';
import { agreement } from './agreement.ts';
import { CatchingUp } from './catching-up.ts';
import { enoughCulprits } from './enough-culprits.ts';
import type { Observer, PbftChecker, PbftFacts } from './facts.ts';
import { LiesConvicted } from './lies-convicted.ts';
import { nobodyHonestAccused } from './nobody-honest-accused.ts';
import { ViewTimeouts } from './view-timeouts.ts';
import { Views } from './views.ts';

type Findings = Pick<World, 'violate' | 'sometimes'>;

export class PbftWatch {
  readonly #world: Findings;
  readonly #facts: PbftFacts & {
    readonly ran: Map<number, readonly Certificate[]>;
    readonly newViews: Set<SignedStatement>;
    readonly changedTo: Map<number, Set<MemberId>>;
  };
  readonly #checkers: readonly PbftChecker[] = [agreement, enoughCulprits, nobodyHonestAccused];

  constructor(world: Findings, members: number, liars: ReadonlySet<MemberId>) {
    this.#world = world;
    this.#facts = { members, liars, ran: new Map(), newViews: new Set(), changedTo: new Map() };
  }

  /** The highest sequence number that an honest member has run. */
  get furthest(): number {
    return Math.max(0, ...this.#facts.ran.keys());
  }

  /**
   * Wraps a member's state machine so that the checkers observe every step. Faulty members are not
   * observed.
   */
  observed(member: MemberId, pbft: Pbft): Pbft {
    const facts = this.#facts;
    if (facts.liars.has(member)) return pbft;
    const observers: readonly Observer[] = [
      new Views(facts, pbft),
      new CatchingUp(facts, pbft),
      new ViewTimeouts(facts, pbft),
      new LiesConvicted(facts, pbft),
    ];
    return {
      status: pbft.status,
      step: (input, nowUs) => {
        for (const each of observers)
          this.#reportViolation(member, each.name, each.input?.(input, nowUs));
        const effects = pbft.step(input, nowUs);
        for (const effect of effects)
          if (effect.type !== 'send') this.#onEffect(member, effect, observers);
        return effects;
      },
    };
  }

  #onEffect(member: MemberId, effect: Effect, observers: readonly Observer[]): void {
    if (effect.type === 'persist') this.#onPersist(effect.records);
    if (effect.type === 'executed') this.#onExecuted(member, effect.certificate);
    if (effect.type === 'convicted') this.#onConvicted(member, effect.conviction);
    // The scenario never rolls a disk back, so a member must never forget a promise.
    if (effect.type === 'forgot')
      this.#reportViolation(member, 'promises-kept', `forgot ${effect.what}`);
    for (const each of observers) this.#reportViolation(member, each.name, each.effect?.(effect));
    const body = effect.type === 'sign' && decodeStatement(DOMAIN, effect.statement)?.body;
    if (!body) return;
    const { changedTo } = this.#facts;
    if (body.type === 'viewChange')
      changedTo.set(body.view, new Set(changedTo.get(body.view)).add(member));
    for (const each of observers) this.#reportViolation(member, each.name, each.signs?.(body));
  }

  #reportViolation(member: MemberId, checker: string, fault: string | null | undefined): void {
    if (fault) this.#world.violate(checker, `member ${member} ${fault}`);
  }

  #onExecuted(by: MemberId, certificate: Certificate): void {
    this.#runCheckers((checker) => checker.executed?.(this.#facts, by, certificate) ?? null);
    const { sequence, digest } = certificate.vote;
    const known = this.#facts.ran.get(sequence) ?? [];
    if (known.some(({ vote }) => vote.digest === digest)) return;
    this.#facts.ran.set(sequence, [...known, certificate]);
  }

  #onConvicted(by: MemberId, conviction: Conviction): void {
    this.#world.sometimes('a liar was convicted');
    this.#runCheckers((checker) => checker.convicted?.(this.#facts, by, conviction) ?? null);
  }

  #onPersist(records: readonly PbftRecord[]): void {
    for (const record of records)
      if (record.type === 'entered') this.#facts.newViews.add(record.newView);
  }

  #runCheckers(check: (checker: PbftChecker) => string | null): void {
    for (const checker of this.#checkers) {
      const message = check(checker);
      if (message !== null) this.#world.violate(checker.name, message);
    }
  }
}
