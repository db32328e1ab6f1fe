/** The form of a client's request and of its answer. */
import type { Address } from '../models/network.ts';

/** A client's request. A server answers with {@link SimHost.reply}. */
export interface Request<I = unknown> {
  readonly type: 'request';
  readonly id: number;
  readonly from: Address;
  readonly input: I;
}

/** A server's answer to a {@link Request}. */
export interface Reply<O = unknown> {
  readonly type: 'reply';
  readonly id: number;
  readonly output: O;
}
