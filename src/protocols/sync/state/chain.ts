/**
 * The sending host's side of distributing one state. The receivers form a chain in which each
 * fetches from the one before it. This class tells each which host that is, skipping failed hosts.
 */
import type {
  StateChunk,
  StateManifest,
  StateProgress,
} from '../../../ports/group/shared-state.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import {
  type DownloadProgressReport,
  indexByHash,
  type StateDistributorContext,
  storedBytesOf,
} from './types.ts';

interface ChainReceiverState {
  progress: StateProgress;
  lastContactUs: number;
  lastProgressUs: number;
  isDone: boolean;
  error: DwcpError | null;
}

const RECEIVER_CONTACT_TIMEOUT_US = 3_000_000;
/**
 * How long a transfer may make no progress before it is given up. An agent can restart in this
 * time.
 */
export const NO_PROGRESS_TIMEOUT_US = 30_000_000;
/**
 * The same if the link has no data connection. It is short, because a host that waits for a snapshot
 * of the log gets it over the control connection only after this failure.
 */
const NO_DATA_CONNECTION_TIMEOUT_US = 2_000_000;

export class ReplicationChain {
  readonly verifiedChunks: ReadonlyMap<string, StateChunk>;
  readonly #context: StateDistributorContext;
  readonly #manifest: StateManifest;
  readonly #publicationId: number;
  readonly #receivers = new Map<string, ChainReceiverState>();

  constructor(context: StateDistributorContext, manifest: StateManifest, to: readonly string[]) {
    this.verifiedChunks = indexByHash(manifest.chunks);
    this.#context = context;
    this.#manifest = manifest;
    this.#publicationId = context.randomId();
    const { nowUs } = context;
    const totalBytes = storedBytesOf(this.verifiedChunks.values());
    for (const host of to) {
      const progress = { host, heldBytes: 0, fetchedBytes: 0, totalBytes };
      this.#receivers.set(host, {
        progress,
        lastContactUs: nowUs,
        lastProgressUs: nowUs,
        isDone: false,
        error: null,
      });
    }
  }

  /**
   * Tells each receiver about the state and which host to fetch it from. Receivers that have
   * finished are told too, so that they keep serving the hosts after them in the chain.
   */
  offer(): void {
    const { nowUs, effects, linkedPeers, dataProblemOf } = this.#context;
    const { origin, name, chunks } = this.#manifest;
    let supplier = origin;
    for (const [host, receiver] of this.#receivers) {
      const stalledUs = receiver.isDone ? 0 : nowUs - receiver.lastProgressUs;
      if (stalledUs >= NO_DATA_CONNECTION_TIMEOUT_US) receiver.error ??= dataProblemOf(host);
      if (stalledUs >= NO_PROGRESS_TIMEOUT_US) receiver.error ??= noProgressError();
      if (receiver.error !== null) continue;
      const message = { type: 'offer', name, run: this.#publicationId, chunks, supplier } as const;
      effects.push({ type: 'needLink', peer: host }, { type: 'send', to: host, message });
      if (linkedPeers.has(host) && nowUs - receiver.lastContactUs < RECEIVER_CONTACT_TIMEOUT_US)
        supplier = host;
    }
  }

  receiveReport(
    host: string,
    { name, run, heldBytes, fetchedBytes, isDone, error }: DownloadProgressReport,
  ): void {
    const { nowUs, effects } = this.#context;
    const receiver = this.#receivers.get(host);
    if (receiver === undefined || run !== this.#publicationId) return;
    receiver.lastContactUs = nowUs;
    if (receiver.isDone || receiver.error !== null) return;
    receiver.isDone = isDone;
    receiver.error = error;
    if (heldBytes > receiver.progress.heldBytes && heldBytes <= receiver.progress.totalBytes) {
      receiver.lastProgressUs = nowUs;
      receiver.progress = { ...receiver.progress, heldBytes, fetchedBytes };
    }
    effects.push({ type: 'progress', name, progress: receiver.progress });
    if (error !== null) this.offer();
  }

  /** The result of the distribution, or null while any receiver is still fetching. */
  outcome(): Outcome<readonly StateProgress[]> | null {
    const receivers = [...this.#receivers.values()];
    if (receivers.some(({ isDone, error }) => !isDone && error === null)) return null;
    const failures = receivers.flatMap(({ progress, error }) =>
      error ? [{ ...progress, error }] : [],
    );
    const [first] = failures;
    if (first === undefined) return succeeded(receivers.map(({ progress }) => progress));
    const reasons = failures.map(({ host, error }) => `${host} (${error.message})`).join(', ');
    const hint =
      'A program published this named data to several hosts, and all but those listed received it. Publish it again: only the missing parts are sent.';
    return failed(
      new DwcpError(first.error.code, `"${this.#manifest.name}" did not reach ${reasons}`, {
        hint,
      }),
    );
  }
}

function noProgressError(): DwcpError {
  return new DwcpError('ERR_DWCP_TIMEOUT', `no progress for ${NO_PROGRESS_TIMEOUT_US / 1e6} s`, {
    hint: 'Sending data that a program published to other hosts has stalled. Check the links with "dwcp status", then publish it again.',
  });
}
