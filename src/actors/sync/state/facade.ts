/**
 * The public API for sending large named blobs ("states") to other hosts. It validates arguments,
 * and wraps the file store and the transfer actor in promises.
 */

import {
  type PublishOptions,
  SHARED_STATE_LIMITS,
  type SharedState,
  type StateManifest,
  type StateName,
  type StateProgress,
  type StateReceipt,
  type StateStore,
  type StateSummary,
} from '../../../ports/group/shared-state.ts';
import { storedBytesOf } from '../../../protocols/sync/state/types.ts';
import { assert } from '../../../util/assert.ts';
import { DwcpError, failed, succeeded } from '../../../util/errors.ts';
import { refuseUnknownOptions } from '../../../util/input/options.ts';
import { nodeId } from '../../../util/input/schemas.ts';
import { validateInput } from '../../../util/input/validate.ts';
import { type CallOptions, PendingCalls } from '../../../util/pending-calls.ts';
import { completeFromPromise, toPromise } from '../../../util/promised.ts';
import { formatBytes } from '../../../util/units.ts';
import { CALL_OPTION_NAMES } from '../../embedder/call-options.ts';
import { handlerFailedError } from '../../embedder/guarded.ts';
import type { ActorRef } from '../../host/system.ts';
import { spawnHostWatchingActor } from '../../membership/actor-body.ts';
import type { PeerProtocol, ProtocolDependencies } from '../../protocols.ts';
import { BulkStateActor, type BulkStateActorMessage, type StateNamespace } from './actor.ts';

const STATE_BYTES_MAX = SHARED_STATE_LIMITS.chunks * SHARED_STATE_LIMITS.chunkBytes;

export class SharedStateFacade implements SharedState {
  /**
   * The transfer actor's registration, which the host uses to spawn it and route messages to it.
   */
  readonly protocol: PeerProtocol;
  /** Reports an exception of the caller's `onProgress`. */
  onException: (error: DwcpError) => void = () => {};
  readonly #store: StateStore;
  readonly #calls = new PendingCalls();
  readonly #namesBeingPublished = new Set<string>();
  #spawnedActor: {
    readonly actor: ActorRef<BulkStateActorMessage>;
    readonly dependencies: ProtocolDependencies;
  } | null = null;

  constructor(store: StateStore, space: StateNamespace = 'state') {
    this.#store = store;
    this.protocol = {
      routePrefix: space,
      spawn: (host, dependencies) => {
        const actor = spawnHostWatchingActor<BulkStateActorMessage>(
          host,
          space,
          dependencies.group,
          () => new BulkStateActor(dependencies, this.#store, space),
        );
        this.#spawnedActor = { actor, dependencies };
        return actor;
      },
    };
  }

  async publish(name: string, bytes: Uint8Array, options: PublishOptions): Promise<StateReceipt> {
    assert(this.#spawnedActor !== null, 'a running node has spawned its protocols');
    const { actor, dependencies } = this.#spawnedActor;
    const state = validateStateName({ origin: dependencies.self, name });
    refuseUnknownOptions(options, ['to', 'onProgress', ...CALL_OPTION_NAMES]);
    const to = validateReceivers(options?.to, dependencies);
    validateStateBytes(name, bytes);
    if (this.#namesBeingPublished.has(name))
      throw busyError(`"${name}" is already being published`);
    // Run the caller's listener in a promise job, so that an exception in it cannot crash the actor.
    const onProgress = (progress: StateProgress): void => {
      Promise.resolve()
        .then(() => options.onProgress?.(progress))
        .catch((cause) =>
          this.onException(handlerFailedError(`the onProgress of "${name}"`, cause)),
        );
    };
    let isPublicationWanted = true;
    const send = async (): Promise<StateReceipt> => {
      const { manifest, committed } = await this.#store.write(state, bytes);
      const delivered = toPromise<readonly StateProgress[]>((done) => {
        if (!isPublicationWanted) return done(succeeded([]));
        const tellResult = actor.tell({ type: 'publish', manifest, to, onProgress, done });
        if (tellResult !== 'accepted')
          done(failed(busyError('this host is too busy to publish state')));
      });
      const [hosts] = await Promise.all([delivered, committed]);
      return { ...summaryOf(manifest), hosts };
    };
    this.#namesBeingPublished.add(name);
    try {
      return await this.#call(send, options);
    } catch (error) {
      isPublicationWanted = false;
      // If the mailbox is full, the transfer runs on until it ends or the next one replaces it.
      actor.tell({ type: 'withdraw', name });
      throw error;
    } finally {
      this.#namesBeingPublished.delete(name);
    }
  }

  read(state: StateName): Promise<Uint8Array | null> {
    return this.#call(async () => this.#store.read(validateStateName(state)));
  }

  list(): Promise<readonly StateSummary[]> {
    return this.#call(async () => (await this.#store.list()).map(summaryOf));
  }

  remove(state: StateName): Promise<void> {
    return this.#call(async () => this.#store.remove(validateStateName(state)));
  }

  /** Removes all states, including partially received ones. */
  clear(): Promise<void> {
    return this.#call(() => this.#store.clear());
  }

  /** Fails pending calls and waits for file operations to end. Stop the transfer actor first. */
  close(): Promise<void> {
    this.#calls.close(
      new DwcpError('ERR_DWCP_CLOSED', 'the agent was stopped', {
        hint: 'Start the agent again, then repeat the request.',
      }),
    );
    return this.#store.settled();
  }

  #call<T>(work: () => Promise<T>, options?: CallOptions): Promise<T> {
    return this.#calls.begin<T>((done) => completeFromPromise(work, done), options);
  }
}

function validateStateName(state: StateName | undefined): StateName {
  return {
    origin: validateInput(nodeId, 'the origin of a state', state?.origin),
    name: validateInput(nodeId, 'the name of a state', state?.name),
  };
}

function validateReceivers(
  to: readonly string[],
  { self, group }: ProtocolDependencies,
): readonly string[] {
  if (!Array.isArray(to) || to.length === 0 || to.length > SHARED_STATE_LIMITS.receivers) {
    throw new DwcpError(
      'ERR_DWCP_USAGE',
      `the calling program passed invalid receivers: "to" must list 1 to ${SHARED_STATE_LIMITS.receivers} hosts`,
      { hint: 'Fix the calling program: pass an array of host names.' },
    );
  }
  for (const host of to) {
    if (host !== self && group.hosts().includes(host)) continue;
    const hint = "List the cluster's hosts with: dwcp host list";
    throw new DwcpError(
      'ERR_DWCP_PEER_UNKNOWN',
      `cannot send the state to "${host}": it is either the sending host itself or not a member of this cluster`,
      {
        hint,
      },
    );
  }
  return [...to];
}

function validateStateBytes(name: string, bytes: unknown): void {
  if (!(bytes instanceof Uint8Array))
    throw new DwcpError(
      'ERR_DWCP_USAGE',
      `the calling program passed the wrong type: the state "${name}" must be a Uint8Array`,
      { hint: 'Fix the calling program: encode the state as a Buffer or Uint8Array first.' },
    );
  if (bytes.length <= STATE_BYTES_MAX) return;
  const what = `the calling program passed too much data to publish: the state "${name}" has ${bytes.length} bytes, more than ${formatBytes(STATE_BYTES_MAX)}`;
  throw new DwcpError('ERR_DWCP_LIMIT', what, {
    hint: 'Split it into several states.',
    isRetryable: false,
  });
}

function busyError(what: string): DwcpError {
  return new DwcpError('ERR_DWCP_LIMIT', what, {
    hint: 'The calling program must wait for its earlier publish() calls to end, then try again.',
  });
}

function summaryOf({ origin, name, chunks }: StateManifest): StateSummary {
  const sizeBytes = chunks.reduce((sum, chunk) => sum + chunk.sizeBytes, 0);
  return { origin, name, sizeBytes, storedBytes: storedBytesOf(chunks) };
}
