import { signatureCheckOf } from '../../../src/protocols/pbft/certificate.ts';
import {
  type EvidenceContext,
  evaluateFaultProof,
} from '../../../src/protocols/pbft/evidence/evidence.ts';
import { PBFT_LIMITS } from '../../../src/protocols/pbft/limits.ts';
import { decodeStatement } from '../../../src/protocols/pbft/statement.ts';
import type { Effect, Input, Pbft, SignedStatement } from '../../../src/protocols/pbft/types.ts';
import { courtOf } from './court.ts';
import type { Observer, PbftFacts } from './facts.ts';

/**
 * Checks that a member that receives a valid NEW-VIEW for a later view enters it as soon as its
 * signature checks finish. The `progress` checker would miss a member that stays behind, because
 * the next checkpoint catches it up.
 */
export class CatchingUp implements Observer {
  readonly name = 'catching-up';
  readonly #court: EvidenceContext;
  readonly #pbft: Pbft;
  /** The view that the member must enter, or zero if none. */
  #provenView = 0;
  #checking = 0;

  constructor({ members }: PbftFacts, pbft: Pbft) {
    this.#court = courtOf(members);
    this.#pbft = pbft;
  }

  input(input: Input): string | null {
    if (this.#provenView > 0 && this.#checking === 0) {
      const { view, halted } = this.#pbft.status();
      if (halted === null && view < this.#provenView)
        return `has proof of view ${this.#provenView}, and stays in view ${view}`;
      this.#provenView = 0;
    }
    if (input.type === 'verified') this.#checking -= 1;
    if (input.type === 'message' && input.message.type === 'statement')
      this.#onStatement(input.message.signed);
    return null;
  }

  effect(effect: Effect): null {
    if (effect.type === 'verify') this.#checking += 1;
    return null;
  }

  #onStatement(signed: SignedStatement): void {
    const court = this.#court;
    const { member = 0, body } = decodeStatement(court.domain, signed.statement) ?? {};
    if (body?.type !== 'newView') return;
    const { view, isCheckingRollback } = this.#pbft.status();
    const mayDropMessage =
      isCheckingRollback || this.#checking >= PBFT_LIMITS.unverifiedPerSenderMax;
    if (mayDropMessage || body.view <= Math.max(view, this.#provenView)) return;
    const isValid =
      court.isSignatureValid(signatureCheckOf(member, signed)) &&
      evaluateFaultProof(court, [signed]) === null;
    if (isValid) this.#provenView = body.view;
  }
}
