/**
 * The replicated state: the application, plus each host's last request number and results. A
 * retransmitted request thus runs only once, even on a replica restored from a checkpoint.
 */
import { dwcp } from '#wire';
import { assert } from '../../util/assert.ts';
import { isPositiveCounter } from './statement.ts';
import type { MemberId, PbftApplication, Request } from './types.ts';

export interface ExecutedRequest {
  readonly number: number;
  readonly answers: readonly Uint8Array[];
}

export class PbftReplicatedState {
  readonly #application: PbftApplication;
  #lastExecutedByMember: Map<MemberId, ExecutedRequest> = new Map();

  constructor(application: PbftApplication) {
    this.#application = application;
  }

  lastExecutedOf(member: MemberId): ExecutedRequest | null {
    return this.#lastExecutedByMember.get(member) ?? null;
  }

  isExecuted(member: MemberId, { number }: Pick<Request, 'number'>): boolean {
    return number <= (this.#lastExecutedByMember.get(member)?.number ?? 0);
  }

  execute(member: MemberId, request: Request): void {
    if (this.isExecuted(member, request)) return;
    // An empty operation is a read barrier: once it has executed, so has everything ordered before
    // it.
    const answers = request.operations.map((each) =>
      each.length === 0 ? each : this.#application.execute(each, member),
    );
    this.#lastExecutedByMember.set(member, { number: request.number, answers });
  }

  encode(): Uint8Array {
    const executed = [...this.#lastExecutedByMember]
      .sort(([a], [b]) => a - b)
      .map(([member, { number, answers }]) => ({ member, number, answers }));
    const application = this.#application.encode();
    return dwcp.PbftState.encode({ served: executed, application }).finish();
  }

  /** Replaces the whole state. `state` must come from `encode`. */
  restore(state: Uint8Array): void {
    const { served: executed, application } = dwcp.PbftState.decode(state);
    this.#lastExecutedByMember = new Map(
      executed.map(({ member, number, answers }) => {
        assert(
          isPositiveCounter(member) && isPositiveCounter(number),
          'the digest of the state was checked',
        );
        return [member, { number, answers }];
      }),
    );
    this.#application.restore(application);
  }
}
