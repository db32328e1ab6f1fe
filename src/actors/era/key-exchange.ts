/**
 * Collects the hosts' certified signing keys before the cluster switches to PBFT or changes its
 * PBFT voters, and sends this host's key on request. This doubles as a dry run: a host that replies
 * is up, connected, and supports the change.
 */

import { dwcp } from '#wire';
import type { VoterKey } from '../../ports/ownership/types.ts';
import { voterKeyFromWire } from '../../protocols/consensus/hand-over.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { tryDecode } from '../../util/protobuf.ts';
import { consensusGroupNameOf, type EngineWiring } from '../consensus/engine.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { Keyring, OpenedKeys } from '../pbft/options.ts';
import type { PeerEvent } from '../router.ts';
import type { EraDependencies } from './open.ts';

export const KEY_EXCHANGE_ACTOR_PATH = 'keys';

type KeyExchangeOptions = Pick<EraDependencies, 'pbft' | 'digest'> &
  Pick<EngineWiring, 'log' | 'send' | 'onHalt'>;

/**
 * A request to collect the public signing keys of `hosts`. Only one runs at a time. If the cluster
 * already runs PBFT, only `joiningHost` is asked, because the replicated log has the other hosts'
 * keys, even those of dead hosts.
 */
interface CollectKeysRequest {
  readonly type: 'collect';
  readonly hosts: readonly string[];
  readonly joiningHost: string | null;
  readonly done: Completion<readonly VoterKey[]>;
}

export type KeyExchangeMessage =
  | PeerEvent
  | CollectKeysRequest
  | { readonly type: 'timer' }
  | { readonly type: 'keys'; readonly outcome: Outcome<OpenedKeys> };

type Context = ActorContext<KeyExchangeMessage>;

const KEY_REQUEST_RETRY_US = 500_000;
const KEY_COLLECTION_TIMEOUT_US = 5_000_000;
/** An empty body requests the peer's key. Any other body carries a key. */
const KEY_REQUEST = new Uint8Array();

export function keyExchangeActor(
  options: KeyExchangeOptions,
): SpawnOptions<KeyExchange, KeyExchangeMessage> {
  return {
    name: 'key-exchange',
    mailboxLimit: 4096,
    initialState: () => new KeyExchange(options),
    behavior: receive,
  };
}

class KeyExchange {
  readonly #options: KeyExchangeOptions;
  #keyring: Keyring | 'closed' | 'opening' = 'closed';
  readonly #requestingPeers = new Set<string>();
  #activeRequest:
    | (CollectKeysRequest & {
        readonly receivedKeys: Map<string, VoterKey>;
        readonly deadlineUs: number;
        retryAtUs: number;
      })
    | null = null;

  constructor(options: KeyExchangeOptions) {
    this.#options = options;
  }

  receive(message: KeyExchangeMessage, context: Context): void {
    if (message.type === 'linkUp' || message.type === 'linkDown') return;
    if (message.type === 'envelope')
      this.#onMessage(message.peer, message.envelope.body ?? KEY_REQUEST);
    if (message.type === 'collect') {
      const nowUs = context.nowUs();
      this.#activeRequest = {
        ...message,
        receivedKeys: new Map(),
        deadlineUs: nowUs + KEY_COLLECTION_TIMEOUT_US,
        retryAtUs: nowUs,
      };
    }
    if (message.type === 'keys') {
      if (!message.outcome.ok) return this.#options.onHalt(message.outcome.error);
      this.#keyring = message.outcome.value.keyring;
    }
    if (this.#keyring === 'closed') return this.#open(context);
    if (this.#keyring === 'opening') return;
    for (const peer of this.#requestingPeers)
      this.#send(peer, dwcp.PbftCard.encode(this.#keyring.ownVoterKey).finish());
    this.#requestingPeers.clear();
    this.#collectVoterKeys(this.#keyring, context);
  }

  #open(context: Context): void {
    const { pbft, log, digest } = this.#options;
    this.#keyring = 'opening';
    const done = context.completion<OpenedKeys>((outcome) => ({ type: 'keys', outcome }));
    pbft.openKeys(consensusGroupNameOf(log.machine.hosts.initialVoters, digest), done);
  }

  #onMessage(peer: string, body: Uint8Array): void {
    if (body.length === 0) return void this.#requestingPeers.add(peer);
    if (typeof this.#keyring === 'string' || !this.#activeRequest?.hosts.includes(peer)) return;
    const voterKey = decodeVoterKey(body);
    if (voterKey?.nodeId === peer && this.#keyring.problemOf(voterKey) === null)
      this.#activeRequest.receivedKeys.set(peer, voterKey);
  }

  #collectVoterKeys({ ownVoterKey, initialVoters }: Keyring, context: Context): void {
    const request = this.#activeRequest;
    if (request === null) return;
    const { era } = this.#options.log.machine.eraVoting;
    const eraVoterKeys = era.number === 1 ? (initialVoters ?? []) : era.voterKeys;
    const knownKeys = [
      ...eraVoterKeys.filter(({ nodeId }) => nodeId !== request.joiningHost),
      ownVoterKey,
      ...request.receivedKeys.values(),
    ];
    const voterKeys = request.hosts.map((host) => knownKeys.find(({ nodeId }) => nodeId === host));
    const hostsWithoutKeys = request.hosts.filter((_, at) => voterKeys[at] === undefined);
    const nowUs = context.nowUs();
    if (hostsWithoutKeys.length === 0 || nowUs >= request.deadlineUs) {
      this.#activeRequest = null;
      return request.done(
        hostsWithoutKeys.length === 0
          ? succeeded(voterKeys.filter((voterKey) => voterKey !== undefined))
          : failed(missingKeysError(hostsWithoutKeys)),
      );
    }
    if (nowUs >= request.retryAtUs) {
      for (const host of hostsWithoutKeys) this.#send(host, KEY_REQUEST);
      request.retryAtUs = nowUs + KEY_REQUEST_RETRY_US;
    }
    context.setTimer('again', request.retryAtUs, { type: 'timer' });
  }

  #send(peer: string, body: Uint8Array): void {
    this.#options.send(peer, { from: KEY_EXCHANGE_ACTOR_PATH, to: KEY_EXCHANGE_ACTOR_PATH, body });
  }
}

function decodeVoterKey(body: Uint8Array): VoterKey | null {
  const wire = tryDecode(dwcp.PbftCard, body);
  return wire && voterKeyFromWire(wire);
}

function missingKeysError(hosts: readonly string[]): DwcpError {
  return new DwcpError(
    'ERR_DWCP_PEER_UNREACHABLE',
    `consensus "pbft" needs the public key with which each voter signs its votes: ${hosts.join(', ')} did not send that key, so nothing was changed`,
    {
      hint: 'Each of them must run this version of dwcp and be connected to this host: see "dwcp status".',
    },
  );
}
