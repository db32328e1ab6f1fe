/**
 * Sits between a replica and its links, and diverts large snapshots to a bulk transfer:
 *
 *   offer -->   <-- reply, `takesBulk`   ==> bulk state ==>   chunk without data, `isDelivered` -->
 *
 * The Raft cores are unaware of this. To them, some chunks are lost and one late chunk carries the
 * whole snapshot. After any failure, or if the follower never sets `takesBulk`, the chunks go over
 * the control channel as usual.
 */

import { dwcp } from '#wire';
import { SHARED_STATE_LIMITS } from '../../ports/group/shared-state.ts';
import type { SnapshotChunk } from '../../protocols/raft/data.ts';
import type { RaftLog, SnapshotCarrier } from '../../protocols/raft/log-storage.ts';
import type { Completion, DwcpError } from '../../util/errors.ts';
import { asReceived } from '../../util/protobuf.ts';
import type { ActorRef, TellResult } from '../host/system.ts';
import type { ReplicaMessage } from './messages.ts';
import type { ReplicaOptions } from './options.ts';
import { decodeRaft } from './wire-decode.ts';

export interface BulkSnapshotRouterOptions
  extends Pick<ReplicaOptions, 'group' | 'send' | 'report'> {
  readonly log: Pick<RaftLog, 'readSnapshot'>;
  readonly carrier: SnapshotCarrier;
  /**
   * Whether the replicated log lists `peer`. Snapshots are accepted by bulk transfer only from such
   * hosts.
   */
  readonly isClusterMember: (peer: string) => boolean;
}

interface SnapshotTransfer {
  readonly digest: string;
  phase: 'underWay' | 'done' | 'failed';
}

/**
 * Snapshots up to this size (two Raft chunks) stay on the control connection, because a bulk
 * transfer would save no round trips.
 */
const INLINE_SNAPSHOT_BYTES_MAX = 256 << 10;
const BULK_SNAPSHOT_BYTES_MAX = SHARED_STATE_LIMITS.chunks * SHARED_STATE_LIMITS.chunkBytes;

export class BulkSnapshotRouter implements ActorRef<ReplicaMessage> {
  readonly path = '/courier';
  readonly incarnation = 0;
  readonly #options: BulkSnapshotRouterOptions;
  readonly #replica: ActorRef<ReplicaMessage>;
  /**
   * The followers that said they can receive a snapshot by bulk transfer. The value is the latest
   * such transfer to that follower, or null if there was none.
   */
  readonly #outgoingTransferByPeer = new Map<string, SnapshotTransfer | null>();
  #incomingTransfer: SnapshotTransfer | null = null;

  constructor(
    options: BulkSnapshotRouterOptions,
    spawn: (send: BulkSnapshotRouterOptions['send']) => ActorRef<ReplicaMessage>,
  ) {
    this.#options = options;
    this.#replica = spawn((peer, envelope) => this.#send(peer, envelope));
  }

  tell(message: ReplicaMessage): TellResult {
    if (message.type !== 'envelope') return this.#replica.tell(message);
    const { peer, envelope } = message;
    const { snapshotReply, snapshotChunk } = envelope.raftMessage ?? {};
    if (snapshotReply?.takesBulk)
      this.#outgoingTransferByPeer.set(peer, this.#outgoingTransferByPeer.get(peer) ?? null);
    else if (snapshotReply) this.#outgoingTransferByPeer.delete(peer);
    if (!snapshotChunk?.isDelivered) return this.#replica.tell(message);
    if (this.#options.isClusterMember(peer))
      this.#receiveBulkSnapshot(peer, envelope, snapshotChunk);
    return 'accepted';
  }

  #send(peer: string, envelope: dwcp.IEnvelope): void {
    const { send, isClusterMember } = this.#options;
    const { snapshotReply, snapshotChunk } = envelope.raftMessage ?? {};
    if (snapshotReply) {
      const last = this.#incomingTransfer;
      const wasBulkTransferTried =
        last?.digest === snapshotReply.digest && last?.phase !== 'underWay';
      if (!wasBulkTransferTried && isClusterMember(peer)) snapshotReply.takesBulk = true;
    }
    const chunk =
      snapshotChunk?.offset === 0 && this.#outgoingTransferByPeer.has(peer)
        ? this.#decodeLargeSnapshotChunk(envelope)
        : null;
    if (chunk === null) return send(peer, envelope);
    const delivery = this.#outgoingTransferByPeer.get(peer);
    if (delivery?.digest !== chunk.snapshot.digest) this.#sendBulkSnapshot(peer, envelope, chunk);
    else if (delivery.phase === 'failed') send(peer, envelope);
    else if (delivery.phase === 'done') send(peer, markedAsDelivered(envelope));
  }

  #decodeLargeSnapshotChunk(outgoing: dwcp.IEnvelope): SnapshotChunk | null {
    const envelope = asReceived(dwcp.Envelope, outgoing);
    const { from = 0, to = 0 } = envelope.raftMessage ?? {};
    const decoded = decodeRaft(envelope, { group: this.#options.group, peer: from, self: to });
    const message = decoded.ok && decoded.value?.type === 'message' ? decoded.value.message : null;
    if (message?.type !== 'snapshotChunk') return null;
    const { sizeBytes } = message.snapshot;
    return sizeBytes > INLINE_SNAPSHOT_BYTES_MAX && sizeBytes <= BULK_SNAPSHOT_BYTES_MAX
      ? message
      : null;
  }

  #sendBulkSnapshot(peer: string, envelope: dwcp.IEnvelope, { snapshot }: SnapshotChunk): void {
    const { log, carrier, send } = this.#options;
    const delivery: SnapshotTransfer = { digest: snapshot.digest, phase: 'underWay' };
    this.#outgoingTransferByPeer.set(peer, delivery);
    const ended: Completion<void> = (outcome) => {
      if (!outcome.ok) return this.#fail(peer, delivery, outcome.error);
      delivery.phase = 'done';
      send(peer, markedAsDelivered(envelope));
    };
    log.readSnapshot(snapshot, 0, snapshot.sizeBytes, (read) => {
      if (read.ok) carrier.deliver(peer, transferNameFor(envelope), read.value, ended);
      else ended(read);
    });
  }

  /**
   * Reads a snapshot that arrived by bulk transfer and passes it to the replica as one chunk. The
   * Raft core then verifies its digest, as for any other snapshot.
   */
  #receiveBulkSnapshot(peer: string, envelope: dwcp.Envelope, chunk: dwcp.RaftSnapshotChunk): void {
    const digest = chunk.snapshot?.digest ?? '';
    if (this.#incomingTransfer?.digest === digest || this.#incomingTransfer?.phase === 'underWay')
      return;
    const incomingTransfer: SnapshotTransfer = { digest, phase: 'underWay' };
    this.#incomingTransfer = incomingTransfer;
    this.#options.carrier.takeDelivered(peer, transferNameFor(envelope), (outcome) => {
      if (!outcome.ok) return this.#fail(peer, incomingTransfer, outcome.error);
      incomingTransfer.phase = 'done';
      if (outcome.value === null) return;
      this.#options.report?.(
        { level: 'debug', peer, sizeBytes: outcome.value.length },
        'received a snapshot by bulk transfer',
      );
      Object.assign(chunk, { data: outcome.value, isDelivered: false });
      this.#replica.tell({ type: 'envelope', peer, envelope });
    });
  }

  #fail(peer: string, transfer: SnapshotTransfer, { code, message }: DwcpError): void {
    transfer.phase = 'failed';
    this.#options.report?.(
      { peer, code },
      `bulk transfer of a snapshot failed, using the control connection instead: ${message}`,
    );
  }
}

function transferNameFor({ raftMessage }: dwcp.IEnvelope): string {
  return `for-${raftMessage?.to}`;
}

/** Copies a chunk's message without its data, which went over the bulk data connections. */
function markedAsDelivered(envelope: dwcp.IEnvelope): dwcp.IEnvelope {
  const { raftMessage } = envelope;
  const snapshotChunk = { ...raftMessage?.snapshotChunk, data: null, isDelivered: true };
  return { ...envelope, raftMessage: { ...raftMessage, snapshotChunk } };
}
