import type { DwcpNode } from '../../api/node.ts';
import type { DwcpError } from '../../util/errors.ts';
import type { PendingCalls } from '../../util/pending-calls.ts';

/** What the embedder's actors, documents and streams get from a running node. */
export interface EmbedderDependencies {
  readonly node: DwcpNode;
  /** Rejects the pending calls when the node stops. */
  readonly calls: PendingCalls;
  /**
   * Reports an exception of the embedder's code, which is the error's `cause`. The node logs it and
   * emits a `fault` event, and a simulation fails.
   */
  readonly onException: (error: DwcpError) => void;
}
