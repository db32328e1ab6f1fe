import { isValidStatement } from '../../../src/protocols/pbft/certificate.ts';
import {
  type EvidenceContext,
  evaluateFaultProof,
} from '../../../src/protocols/pbft/evidence/evidence.ts';
import { PBFT_LIMITS } from '../../../src/protocols/pbft/limits.ts';
import { decodeStatement } from '../../../src/protocols/pbft/statement.ts';
import type {
  Effect,
  Input,
  MemberId,
  Offence,
  Pbft,
  SignedStatement,
} from '../../../src/protocols/pbft/types.ts';
import { courtOf } from './court.ts';
import type { Observer, PbftFacts } from './facts.ts';

/**
 * Checks that a member that receives two conflicting votes for one sequence number in its window,
 * or an invalid view change, convicts the signer as soon as its signature checks finish. A third
 * party must be able to verify every conviction.
 */
export class LiesConvicted implements Observer {
  readonly name = 'lies-convicted';
  readonly #liars: ReadonlySet<MemberId>;
  readonly #court: EvidenceContext;
  readonly #pbft: Pbft;
  readonly #firstVotes = new Map<string, SignedStatement>();
  readonly #judged = new Set<Uint8Array>();
  readonly #expectedConvictions = new Map<MemberId, Offence>();
  readonly #convicted = new Set<MemberId>();
  #checking = 0;

  constructor({ liars, members }: PbftFacts, pbft: Pbft) {
    this.#liars = liars;
    this.#court = courtOf(members);
    this.#pbft = pbft;
  }

  input(input: Input): string | null {
    if (
      this.#expectedConvictions.size > 0 &&
      this.#checking === 0 &&
      this.#pbft.status().halted === null
    ) {
      return `has proof against ${[...this.#expectedConvictions].join('; ')}, and convicts nobody`;
    }
    if (input.type === 'verified') this.#checking -= 1;
    if (input.type === 'message' && input.message.type === 'statement')
      this.#onStatement(input.message.signed);
    return null;
  }

  effect(effect: Effect): string | null {
    if (effect.type === 'verify') this.#checking += 1;
    if (effect.type !== 'convicted') return null;
    const { accused, offence, proof } = effect.conviction;
    this.#convicted.add(accused);
    this.#expectedConvictions.delete(accused);
    return evaluateFaultProof(this.#court, proof)?.offence === offence
      ? null
      : `convicts ${accused} of ${offence} without proof`;
  }

  #onStatement(signed: SignedStatement): void {
    const { member = 0, body } = decodeStatement(this.#court.domain, signed.statement) ?? {};
    if (body === undefined || !this.#liars.has(member) || this.#convicted.has(member)) return;
    const { stable, isCheckingRollback } = this.#pbft.status();
    const mayDropMessage =
      isCheckingRollback || this.#checking >= PBFT_LIMITS.unverifiedPerSenderMax;
    if (mayDropMessage || this.#judged.has(signed.statement)) return;
    this.#judged.add(signed.statement);
    if (!('vote' in body)) return this.#judge([signed]);
    const { view, sequence } = body.vote;
    const isProcessed =
      sequence > stable &&
      sequence <= stable + this.#court.window &&
      isValidStatement(member, body, this.#court);
    if (!isProcessed) return;
    const place = `${member} ${view} ${sequence}`;
    const first = this.#firstVotes.get(place);
    if (first === undefined) this.#firstVotes.set(place, signed);
    else this.#judge([first, signed]);
  }

  #judge(proof: readonly SignedStatement[]): void {
    const conviction = evaluateFaultProof(this.#court, proof);
    if (conviction !== null) this.#expectedConvictions.set(conviction.accused, conviction.offence);
  }
}
