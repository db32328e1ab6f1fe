/** Tells every checker of a group with liars, and the world what they find. */
import { decodeStatement } from '../../../src/protocols/pbft/statement.ts';
import type {
  Certificate,
  Conviction,
  Effect,
  MemberId,
  Pbft,
  Signed,
} from '../../../src/protocols/pbft/types.ts';
import { DOMAIN } from '../../pbft/group.ts';
import type { World } from '../../world/world.ts';
import { agreement } from './agreement.ts';
import { enoughCulprits } from './enough-culprits.ts';
import type { Observer, PbftChecker, PbftFacts } from './facts.ts';
import { LiesConvicted } from './lies-convicted.ts';
import { nobodyHonestAccused } from './nobody-honest-accused.ts';
import { Patience } from './patience.ts';
import { Views } from './views.ts';

/** It has a quorum of signatures in it. */
const NEW_VIEW_BYTES_MIN = 3 * 64;

export class PbftWatch {
  readonly #world: World;
  readonly #facts: PbftFacts & {
    readonly ran: Map<number, readonly Certificate[]>;
    readonly newViews: Signed[];
    readonly changedTo: Map<number, Set<MemberId>>;
  };
  readonly #checkers: readonly PbftChecker[] = [agreement, enoughCulprits, nobodyHonestAccused];

  constructor(world: World, members: number, liars: ReadonlySet<MemberId>) {
    this.#world = world;
    this.#facts = { members, liars, ran: new Map(), newViews: [], changedTo: new Map() };
  }

  /** The highest sequence number that an honest member has run. */
  get furthest(): number {
    return Math.max(0, ...this.#facts.ran.keys());
  }

  /** The core of one life, with the checkers around every step unless the member lies. */
  observed(member: MemberId, pbft: Pbft): Pbft {
    const facts = this.#facts;
    if (facts.liars.has(member)) return pbft;
    const observers: readonly Observer[] = [
      new Views(facts),
      new Patience(facts, pbft),
      new LiesConvicted(facts, pbft),
    ];
    return {
      status: pbft.status,
      step: (input, nowUs) => {
        if (input.type === 'message' && input.message.type === 'said')
          this.#heard(input.message.signed);
        for (const each of observers) this.#blame(member, each.name, each.input?.(input, nowUs));
        const effects = pbft.step(input, nowUs);
        for (const effect of effects)
          if (effect.type !== 'send') this.#did(member, effect, observers);
        return effects;
      },
    };
  }

  #did(member: MemberId, effect: Effect, observers: readonly Observer[]): void {
    if (effect.type === 'executed') this.#executed(member, effect.certificate);
    if (effect.type === 'convicted') this.#convicted(member, effect.conviction);
    // No disk of the scenario goes back.
    if (effect.type === 'forgot') this.#blame(member, 'promises-kept', `forgot ${effect.what}`);
    for (const each of observers) this.#blame(member, each.name, each.effect?.(effect));
    const body = effect.type === 'sign' && decodeStatement(DOMAIN, effect.statement)?.body;
    if (!body) return;
    const { changedTo } = this.#facts;
    if (body.type === 'viewChange')
      changedTo.set(body.view, new Set(changedTo.get(body.view)).add(member));
    for (const each of observers) this.#blame(member, each.name, each.signs?.(body));
  }

  #blame(member: MemberId, checker: string, fault: string | null | undefined): void {
    if (fault) this.#world.violate(checker, `member ${member} ${fault}`);
  }

  #executed(by: MemberId, certificate: Certificate): void {
    this.#tell((checker) => checker.executed?.(this.#facts, by, certificate) ?? null);
    const { sequence, digest } = certificate.vote;
    const known = this.#facts.ran.get(sequence) ?? [];
    if (known.some(({ vote }) => vote.digest === digest)) return;
    this.#facts.ran.set(sequence, [...known, certificate]);
  }

  #convicted(by: MemberId, conviction: Conviction): void {
    this.#world.sometimes('a liar was convicted');
    this.#tell((checker) => checker.convicted?.(this.#facts, by, conviction) ?? null);
  }

  /** By an honest member, from anybody. */
  #heard(signed: Signed): void {
    const { newViews } = this.#facts;
    if (signed.statement.length < NEW_VIEW_BYTES_MIN) return;
    if (newViews.at(-1)?.statement === signed.statement) return;
    if (decodeStatement(DOMAIN, signed.statement)?.body.type === 'newView') newViews.push(signed);
  }

  #tell(look: (checker: PbftChecker) => string | null): void {
    for (const checker of this.#checkers) {
      const message = look(checker);
      if (message !== null) this.#world.violate(checker.name, message);
    }
  }
}
