/**
 * The actor of a PBFT replica. It feeds inputs to the core and performs the core's effects.
 *
 *   bootstrapping (some keys still unknown) -> running -> halted (the disk failed)
 */

import type { Signatures } from '../../ports/group/signatures.ts';
import type { VoterKey } from '../../ports/ownership/types.ts';
import { resolvePbftLimits } from '../../protocols/pbft/limits.ts';
import { createPbft } from '../../protocols/pbft/pbft.ts';
import type { Conviction, Effect, Input, Message, Pbft } from '../../protocols/pbft/types.ts';
import { assert } from '../../util/assert.ts';
import {
  type Completion,
  type DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../util/errors.ts';
import {
  noQuorumError,
  type ReplicaCommand,
  type ReplicaStatus,
  replicaStoppedError,
} from '../consensus/messages.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, ActorRef, Spawner, SpawnOptions } from '../host/system.ts';
import { failUnreadRequests } from '../host/unread.ts';
import {
  BootstrapKeyExchange,
  decodeVoterKeys,
  encodeVoterKeys,
  genesisDigest,
} from './bootstrap.ts';
import {
  clusterStuckError,
  directoryRolledBackError,
  diskFailedError,
  noLeadershipTransferError,
} from './errors.ts';
import type { PbftReplicaMessage } from './messages.ts';
import type { Genesis, PbftReplicaOptions } from './options.ts';
import { PbftProposals } from './proposals.ts';
import { pbftStatus } from './status.ts';
import { decodeMessage, encodeMessage } from './wire.ts';

type Context = ActorContext<PbftReplicaMessage>;
type MessageOf<T extends PbftReplicaMessage['type']> = Extract<
  PbftReplicaMessage,
  { readonly type: T }
>;

const MAILBOX_LIMIT = 16_384;
/**
 * The size limit for a PBFT message; larger ones are not sent. A faulty peer may send a message of
 * the maximum frame size, which would overflow the frame once this host wraps it for forwarding.
 */
const MESSAGE_BODY_BYTES_MAX = 2 ** 20 - 1024;
const KEY_BROADCAST_INTERVAL_US = 500_000;
const DEADLINE_POLL_INTERVAL_US = 50_000;

export function spawnPbftReplica(
  spawner: Spawner,
  options: PbftReplicaOptions,
): ActorRef<ReplicaCommand> {
  return spawner.spawn(pbftActor(options));
}

export function pbftActor(
  options: PbftReplicaOptions,
): SpawnOptions<PbftReplica, PbftReplicaMessage> {
  return {
    name: `pbft-${options.group}`,
    mailboxLimit: MAILBOX_LIMIT,
    initialState: (context) => new PbftReplica(options, context),
    behavior: receive,
    onStop: (replica) => replica.close(),
    onUnread: failUnreadRequests(() => replicaStoppedError(options.group)),
  };
}

interface RunningPbft {
  readonly pbft: Pbft;
  readonly genesis: Genesis;
  readonly signatures: Signatures;
}

class PbftReplica {
  readonly #options: PbftReplicaOptions;
  readonly #memberIdByHost: ReadonlyMap<string, number>;
  readonly #voters: readonly string[];
  /** The voters, followed by the non-voters. */
  readonly #hosts: readonly string[];
  readonly #linkedPeers = new Set<string>();
  readonly #bootstrap: BootstrapKeyExchange;
  readonly #proposals: PbftProposals;
  readonly #peersWithLoggedRefusal = new Set<string>();
  #runningPbft: RunningPbft | null = null;
  #isBootstrapped = false;
  #isDeadlineTimerSet = false;
  #isFlushQueued = false;
  /** Caches the last encoding, so that a broadcast is encoded only once. */
  #lastEncoded: { readonly message: Message; readonly body: Uint8Array } | null = null;
  #haltError: DwcpError | null = null;

  constructor(options: PbftReplicaOptions, context: Context) {
    const { group, members, keyring, era } = options;
    assert(/^[A-Za-z0-9._-]{1,64}$/.test(group), `the group name is valid, got ${group}`);
    this.#options = options;
    this.#proposals = new PbftProposals(resolvePbftLimits(options.limits).batchBytes);
    this.#voters = [...members].sort();
    const isVoter = ({ nodeId }: VoterKey): boolean => members.includes(nodeId);
    const nonVoterKeys = era?.voterKeys.filter((voterKey) => !isVoter(voterKey)) ?? [];
    this.#hosts = [...this.#voters, ...nonVoterKeys.map(({ nodeId }) => nodeId)];
    this.#memberIdByHost = new Map(this.#hosts.map((host, at) => [host, at + 1]));
    const problemOf = (voterKey: VoterKey): string | null => keyring.problemOf(voterKey);
    this.#bootstrap = new BootstrapKeyExchange(
      { group, members: this.#hosts, problemOf },
      keyring.ownVoterKey,
    );
    const initialVoters = era?.voterKeys.filter(isVoter) ?? keyring.initialVoters;
    if (initialVoters !== null) this.#run(initialVoters, nonVoterKeys, context);
    else this.#broadcastVoterKeys(context);
  }

  receive(message: PbftReplicaMessage, context: Context): void {
    switch (message.type) {
      case 'propose':
        return this.#propose(message.command, message, context);
      case 'read':
        return this.#read(message, context);
      case 'transferLeadership':
        return message.done(failed(noLeadershipTransferError()));
      case 'status':
        return message.done(succeeded(this.#status()));
      case 'linkUp':
        return this.#onLinkUp(message.peer, context);
      case 'linkDown':
        this.#linkedPeers.delete(message.peer);
        return this.#reportStatus();
      case 'envelope':
        return this.#onEnvelope(message, context);
      case 'timer':
        return this.#onTimer(message.id, context);
      case 'input':
        return this.#onInputReady(message.input, context);
      case 'flush':
        return this.#proposeNewCommands(context);
      case 'bootstrapped':
        return this.#onBootstrapped(message.outcome, context);
    }
  }

  close(): void {
    this.#proposals.close(replicaStoppedError(this.#options.group));
  }

  // ---- bootstrap --------------------------------------------------------------------------------

  #broadcastVoterKeys(context: Context): void {
    this.#reportStatus();
    const voterKeys = this.#bootstrap.encode();
    for (const host of this.#hosts) {
      if (host !== this.#options.self) this.#options.send(host, voterKeys);
    }
    context.setTimer('introduce', context.nowUs() + KEY_BROADCAST_INTERVAL_US, {
      type: 'timer',
      id: 'introduce',
    });
  }

  #onVoterKeysReceived(peer: string, voterKeys: readonly VoterKey[], context: Context): void {
    if (this.#runningPbft !== null) {
      // We are already running. A peer that sent an incomplete key list is still bootstrapping or
      // has lost its state, so send it the full list.
      const { founders: initialVoters } = this.#runningPbft.genesis;
      const isComplete = voterKeys.length === initialVoters.length;
      if (!isComplete)
        this.#options.send(peer, encodeVoterKeys(this.#options.group, initialVoters));
      return;
    }
    const problem = this.#bootstrap.take(voterKeys);
    if (problem !== null) this.#refuse(peer, problem);
    const { initialVoters } = this.#bootstrap;
    if (initialVoters === null || this.#isBootstrapped) return;
    this.#isBootstrapped = true;
    const done = context.completion<void>((outcome) => ({ type: 'bootstrapped', outcome }));
    this.#options.keyring.storeInitialVoters(initialVoters, done);
  }

  #onBootstrapped(outcome: Outcome<void>, context: Context): void {
    const { initialVoters } = this.#bootstrap;
    if (!outcome.ok) return this.#onHalted(diskFailedError(outcome.error.message));
    assert(initialVoters !== null, 'the persisted initial voters are known');
    context.cancelTimer('introduce');
    // Send all initial voters' public keys once more, because a peer may still be missing one.
    for (const host of this.#hosts) {
      if (host !== this.#options.self) this.#options.send(host, this.#bootstrap.encode());
    }
    this.#run(initialVoters, [], context);
  }

  #run(
    initialVoters: readonly VoterKey[],
    nonVoterKeys: readonly VoterKey[],
    context: Context,
  ): void {
    const { group, self, bootCount, log, keyring, digest, application, timing, limits } =
      this.#options;
    const { checkpointEvery, window } = resolvePbftLimits(limits);
    const era = this.#options.era?.number ?? 1;
    const genesis = { group, era, founders: initialVoters, checkpointEvery, window };
    const domain = { group: genesisDigest(digest, genesis), epoch: era };
    const pbft = createPbft({
      self: this.#memberIdByHost.get(self) ?? 0,
      members: initialVoters.length,
      listeners: nonVoterKeys.length,
      domain,
      bootCount,
      digest,
      application: {
        execute: (command, author) => application.execute(command, this.#hostOf(author)),
        encode: () => application.encode(),
        restore: (bytes) => application.restore(bytes),
      },
      restored: log.records,
      ...(timing === undefined ? {} : { timing }),
      ...(limits === undefined ? {} : { limits }),
    });
    this.#runningPbft = {
      pbft,
      genesis,
      signatures: keyring.signatures([...initialVoters, ...nonVoterKeys]),
    };
    this.#step({ type: 'start' }, context);
    this.#proposeNewCommands(context);
    this.#options.onApplied?.(pbft.status().executed);
    this.#reportStatus();
  }

  // ---- from this host -----------------------------------------------------------------------------

  #propose(
    command: Uint8Array,
    { timeoutMs, done }: Pick<MessageOf<'propose'>, 'timeoutMs' | 'done'>,
    context: Context,
  ): void {
    if (this.#haltError !== null) return done(failed(this.#haltError));
    const nowUs = context.nowUs();
    const deadlineUs = timeoutMs === null ? null : nowUs + Math.ceil(timeoutMs * 1000);
    const queued = this.#runningPbft?.pbft.status().waiting ?? 0;
    if (!this.#proposals.add({ command, deadlineUs, done }, queued)) return;
    if (timeoutMs !== null) this.#watchDeadlines(context);
    if (this.#runningPbft === null || this.#isFlushQueued) return;
    this.#isFlushQueued = true;
    // Uses a completion because, unlike an ordinary message, it cannot be dropped by a full
    // mailbox.
    context.completion<void>(() => ({ type: 'flush' }))(succeeded(undefined));
  }

  #proposeNewCommands(context: Context): void {
    this.#isFlushQueued = false;
    this.#step({ type: 'propose', commands: this.#proposals.takeNewCommands() }, context);
  }

  /**
   * Serves a read. For a linearizable read, it proposes an empty command and waits for it to
   * execute, which proves that all earlier writes have executed here too.
   */
  #read({ guarantee, timeoutMs, done }: MessageOf<'read'>, context: Context): void {
    const index = (): number => this.#runningPbft?.pbft.status().executed ?? 0;
    if (guarantee.kind === 'stale') {
      return done(succeeded({ index: index(), guarantee: 'stale' }));
    }
    const answer: Completion<Uint8Array> = (outcome) =>
      done(outcome.ok ? succeeded({ index: index(), guarantee: 'linearizable' }) : outcome);
    this.#propose(new Uint8Array(), { timeoutMs, done: answer }, context);
  }

  #watchDeadlines(context: Context): void {
    if (this.#isDeadlineTimerSet) return;
    this.#isDeadlineTimerSet = true;
    const message = { type: 'timer', id: 'deadlines' } as const;
    context.setTimer('deadlines', context.nowUs() + DEADLINE_POLL_INTERVAL_US, message);
  }

  #onTimer(id: MessageOf<'timer'>['id'], context: Context): void {
    if (id === 'introduce')
      return this.#runningPbft === null ? this.#broadcastVoterKeys(context) : undefined;
    if (id !== 'deadlines') return this.#step({ type: 'timer', id }, context);
    this.#isDeadlineTimerSet = false;
    const why = this.#runningPbft?.pbft.status().stuckReason ?? null;
    this.#proposals.expire(context.nowUs(), () =>
      why === null ? noQuorumError(this.#status()) : clusterStuckError(why),
    );
    if (this.#proposals.hasDeadline) this.#watchDeadlines(context);
  }

  // ---- from peers ---------------------------------------------------------------------------------

  #onLinkUp(peer: string, context: Context): void {
    const member = this.#memberIdByHost.get(peer);
    if (member === undefined) return;
    this.#linkedPeers.add(peer);
    this.#reportStatus();
    if (this.#runningPbft !== null) return this.#step({ type: 'linkUp', member }, context);
    this.#options.send(peer, this.#bootstrap.encode());
  }

  #onEnvelope({ peer, envelope }: MessageOf<'envelope'>, context: Context): void {
    const from = this.#memberIdByHost.get(peer);
    const bytes = envelope.body ?? new Uint8Array();
    if (from === undefined) return this.#refuse(peer, 'its sender is not a member of the cluster');
    // The `linkUp` event may have been dropped by a full mailbox.
    if (!this.#linkedPeers.has(peer)) this.#onLinkUp(peer, context);
    const message = decodeMessage(this.#options.group, bytes);
    if (message !== null) return this.#step({ type: 'message', from, message }, context);
    const voterKeys = decodeVoterKeys(bytes);
    if (voterKeys !== null) return this.#onVoterKeysReceived(peer, voterKeys, context);
    this.#options.onSuspicion?.(peer, 'unreadable messages');
    this.#refuse(peer, 'it is malformed or belongs to another cluster');
  }

  /** Logs only once per peer, because a peer that sends one bad message usually sends many. */
  #refuse(peer: string, why: string): void {
    if (
      this.#peersWithLoggedRefusal.has(peer) ||
      this.#peersWithLoggedRefusal.size > this.#hosts.length
    )
      return;
    this.#peersWithLoggedRefusal.add(peer);
    const { group, report } = this.#options;
    report?.({ group, peer, code: 'ERR_DWCP_PROTOCOL' }, `a message was refused: ${why}`);
  }

  // ---- the core -----------------------------------------------------------------------------------

  #step(input: Input, context: Context): void {
    const { pbft } = this.#runningPbft ?? {};
    if (pbft === undefined || this.#haltError !== null) return;
    const before = pbft.status();
    for (const effect of pbft.step(input, context.nowUs())) {
      this.#begin(effect, context);
    }
    const { executed, clusterActiveView, stuckReason: why } = pbft.status();
    if (why !== null && before.stuckReason === null) this.#onClusterStuck(clusterStuckError(why));
    if (clusterActiveView !== before.clusterActiveView || why !== before.stuckReason)
      this.#reportStatus();
    if (executed !== before.executed) this.#options.onApplied?.(executed);
  }

  #begin(effect: Effect, context: Context): void {
    const { group, log, report } = this.#options;
    const { signatures } = this.#runningPbft as RunningPbft;
    switch (effect.type) {
      case 'sign': {
        const { id, statement } = effect;
        const done = inputCompletion<Uint8Array>(context, (signature) => {
          return { type: 'signed', id, signature };
        });
        return signatures.sign(statement, done);
      }
      case 'verify': {
        const { id, checks } = effect;
        const done = inputCompletion<readonly boolean[]>(context, (valid) => {
          return { type: 'verified', id, valid };
        });
        return signatures.verify(checks, done);
      }
      case 'persist': {
        const { token, records, replaces } = effect;
        const done = inputCompletion<void>(context, () => ({ type: 'persisted', token }));
        return log.log.write(records, replaces, done);
      }
      case 'send':
        return this.#send(effect.to, effect.message);
      case 'setTimer':
        return context.setTimer(effect.id, effect.atUs, { type: 'timer', id: effect.id });
      case 'cancelTimer':
        return context.cancelTimer(effect.id);
      case 'answered':
        return this.#proposals.onAnswer(effect.requestId, effect.answer);
      case 'executed':
        return;
      case 'viewChanged': {
        const { view, reason } = effect;
        report?.({ level: 'debug', group, view, reason }, 'the view changed');
        return this.#reportStatus();
      }
      case 'suspected':
        return this.#options.onSuspicion?.(this.#hostOf(effect.member), effect.reason);
      case 'convicted':
        return this.#onConviction(effect.conviction);
      case 'halted':
        return this.#onHalted(diskFailedError(effect.reason));
      case 'forgot': {
        const error = directoryRolledBackError(
          this.#options.self,
          this.#hostOf(effect.reporter),
          effect.what,
        );
        this.#options.onHalt?.(error);
        return this.#onHalted(error);
      }
    }
  }

  #send(to: number, message: Message): void {
    const { group, send } = this.#options;
    if (this.#lastEncoded?.message !== message)
      this.#lastEncoded = { message, body: encodeMessage(group, message) };
    if (this.#lastEncoded.body.length <= MESSAGE_BODY_BYTES_MAX)
      send(this.#hostOf(to), this.#lastEncoded.body);
  }

  #onInputReady(input: Outcome<Input>, context: Context): void {
    if (input.ok) return this.#step(input.value, context);
    this.#step({ type: 'persistFailed', reason: input.error.message }, context);
  }

  /**
   * Handles a cluster that can make no progress: fails the proposals that have a timeout. Those
   * without one keep waiting, because a VM frozen for switchover must learn the log's decision.
   */
  #onClusterStuck(error: DwcpError): void {
    const { group, report } = this.#options;
    report?.({ group, code: error.code }, error.message);
    this.#proposals.expire(Number.POSITIVE_INFINITY, () => error);
  }

  #onConviction({ accused, offence, proof }: Conviction): void {
    const { group, report, onEvidence } = this.#options;
    const { genesis } = this.#runningPbft as RunningPbft;
    const name = this.#hostOf(accused);
    report?.({ group, accused: name, offence }, 'signed evidence proves that a host is faulty');
    onEvidence?.({ genesis, accused: name, offence, proof });
  }

  #hostOf(member: number): string {
    return this.#hosts[member - 1] ?? `member ${member}`;
  }

  #status(): ReplicaStatus {
    const { group, self } = this.#options;
    return pbftStatus({
      group,
      self,
      voters: this.#voters,
      waitingProposalCount: this.#proposals.count,
      status: this.#runningPbft?.pbft.status() ?? null,
      missingVoters:
        this.#runningPbft === null
          ? this.#bootstrap.missing
          : this.#voters.filter((host) => host !== self && !this.#linkedPeers.has(host)),
      isOwnKeyUnknown: this.#bootstrap.isOwnKeyLost,
      haltReason: this.#haltError?.message ?? null,
    });
  }

  #reportStatus(): void {
    this.#options.onStatus?.(this.#status());
  }

  #onHalted(error: DwcpError): void {
    this.#haltError = error;
    this.#proposals.close(error);
    this.#reportStatus();
  }
}

function inputCompletion<T>(context: Context, toInput: (value: T) => Input): Completion<T> {
  return context.completion<T>((outcome) => ({
    type: 'input',
    input: outcome.ok ? succeeded(toInput(outcome.value)) : outcome,
  }));
}
