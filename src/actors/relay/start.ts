/** Starts a real relay. It needs only links to its peers, and no cluster or data directory. */
import { setTimeout as delay } from 'node:timers/promises';
import { NODE_DEFAULTS } from '../../api.ts';
import type { NodeIdentity } from '../../identity/authority.ts';
import { Credentials } from '../../identity/credentials.ts';
import { type NativePageCache, openPageCache } from '../../native.ts';
import type { LocalConnection, LocalSockets, SocketAddress } from '../../ports/local-sockets.ts';
import type { HostPort } from '../../ports/transport.ts';
import { formatEndpoint } from '../../protocols/relay/endpoint.ts';
import { RELAY_DEFAULTS, type RelaySettings } from '../../protocols/relay/settings.ts';
import { systemClock } from '../../system/clock.ts';
import { systemRandom } from '../../system/random.ts';
import { createLocalSockets } from '../../transports/local-sockets.ts';
import { createNativeBulkTransport } from '../../transports/native-bulk.ts';
import { createTlsControlTransport } from '../../transports/tls-control.ts';
import { DwcpError } from '../../util/errors.ts';
import { toPromise } from '../../util/promised.ts';
import { createNactHost } from '../host/nact-host.ts';
import type { ActorRef } from '../host/system.ts';
import type { ListeningPorts, PeerOptions } from '../link/options.ts';
import { spawnLinks } from '../link/spawn.ts';
import { discardingActor, PeerLinks, Router } from '../router.ts';
import { type RelayActorMessage, relayActor } from './actor.ts';
import { type FetchAgentOwnership, withOwnershipCheck } from './gate.ts';

/**
 * How long a stopping relay waits for its shutdown notice to reach the peers. Without the notice
 * they would assume a network outage, and keep their connections waiting.
 */
const SHUTDOWN_NOTICE_WAIT_MS = 100;

export interface StartRelayOptions {
  /** Only `Credentials` can revoke a peer. */
  readonly identity: NodeIdentity | Credentials;
  readonly peers: readonly PeerOptions[];
  /** The address on which to listen for peers. Port 0 picks any free port. */
  readonly listen: HostPort;
  readonly forwards: readonly ForwardingRule[];
  /** The local addresses that peers may ask this relay to connect to. */
  readonly accept: readonly SocketAddress[];
  readonly settings?: Partial<RelaySettings>;
  /** Caches received pages, so that peers need not send them again. */
  readonly cache?: { readonly dir: string; readonly maxBytes: number } | null;
  /** A user who may connect besides root and this process's user. */
  readonly uid?: number | null;
  /** If set, peers cannot reach a QEMU whose VM the cluster's log assigns to another host. */
  readonly gate?: FetchAgentOwnership | null;
  readonly log: (fields: Readonly<Record<string, unknown>>, message: string) => void;
}

/** A client that connects to `from` on this host reaches `to` on the peer. */
export interface ForwardingRule {
  readonly from: SocketAddress;
  readonly peer: string;
  readonly to: SocketAddress;
}

export interface StartedRelay {
  readonly ports: ListeningPorts;
  /** Ends every connection. */
  stop(): Promise<void>;
}

/**
 * Rejects with `ERR_DWCP_CONFIG` if it cannot listen on an address, and with `ERR_DWCP_STORAGE` if
 * it cannot open the cache. Releases all resources in either case.
 */
export async function startRelay(options: StartRelayOptions): Promise<StartedRelay> {
  const { identity, peers, listen, forwards, log } = options;
  requireKnownPeers(forwards, peers);
  const cache = options.cache ? openCache(options.cache.dir, options.cache.maxBytes) : null;
  const host = createNactHost({ clock: systemClock() });
  const listeners: { close(): void }[] = [];
  const stop = async (): Promise<void> => {
    for (const listener of listeners.splice(0)) listener.close();
    relay.tell({ type: 'input', input: { type: 'stopping' } });
    await delay(SHUTDOWN_NOTICE_WAIT_MS);
    await new Promise<void>((resolve) => host.shutdown(resolve));
    cache?.close();
  };
  const sockets = createLocalSockets({
    cache,
    uid: options.uid ?? null,
    onUnauthorizedPeer: (place, uid) =>
      log(
        { place: formatEndpoint(place), uid },
        'refused a connection from another user; allow that user with --user',
      ),
  });
  const random = systemRandom();
  const links = new PeerLinks();
  const allowedTargets = new Set(options.accept.map(formatEndpoint));
  const relay = host.spawn(
    relayActor({
      sockets: options.gate ? withOwnershipCheck(sockets, options.gate) : sockets,
      settings: { ...RELAY_DEFAULTS, ...options.settings },
      log,
      random: random.stream('relay'),
      isTargetAllowed: (target) => allowedTargets.has(target),
      send: (peer, body) => links.send(peer, { from: 'relay', to: 'relay', body }),
    }),
  );
  try {
    for (const forward of forwards) listeners.push(await listenForForward(forward, sockets, relay));
    const report = new Router(discardingActor(), links).register('relay', relay, 'lose');
    const ports = await toPromise<ListeningPorts>((done) => {
      spawnLinks(host, {
        nodeId: (identity instanceof Credentials ? identity.identity : identity).nodeId,
        peers,
        report,
        needsBulkStream: true,
        random,
        log,
        control: createTlsControlTransport({ identity }),
        bulk: createNativeBulkTransport(),
        controlListen: listen,
        bulkListen: { host: listen.host, port: 0 },
        streams: NODE_DEFAULTS.streams,
        mode: NODE_DEFAULTS.linkMode,
        congestionControl: 'auto',
        chunkBytes: NODE_DEFAULTS.chunkBytes,
        windowBytes: NODE_DEFAULTS.windowBytes,
        onListening: done,
      });
    });
    return { ports, stop };
  } catch (error) {
    await stop();
    throw error;
  }
}

function listenForForward(
  { from, peer, to }: ForwardingRule,
  sockets: LocalSockets,
  relay: ActorRef<RelayActorMessage>,
): Promise<{ close(): void }> {
  const onConnection = (connection: LocalConnection): void => {
    const tellResult = relay.tell({ type: 'taken', peer, target: formatEndpoint(to), connection });
    if (tellResult !== 'accepted') connection.close();
  };
  return toPromise((done) => sockets.listen(from, onConnection, done));
}

function openCache(dir: string, maxBytes: number): NativePageCache {
  try {
    return openPageCache(dir, maxBytes);
  } catch (cause) {
    throw new DwcpError('ERR_DWCP_STORAGE', (cause as Error).message, {
      hint: 'Give --cache a directory whose parent exists and that no other relay or agent uses, and a --cache-size of at least 1MiB.',
      cause,
    });
  }
}

function requireKnownPeers(
  forwards: readonly ForwardingRule[],
  peers: readonly PeerOptions[],
): void {
  const unknownPeerForward = forwards.find(({ peer }) => !peers.some(({ id }) => id === peer));
  if (unknownPeerForward === undefined) return;
  throw new DwcpError(
    'ERR_DWCP_CONFIG',
    `the relay cannot forward to "${unknownPeerForward.peer}", which is not a peer: no --peer option names that host`,
    {
      hint: `Give its address with: --peer ${unknownPeerForward.peer}=HOST:PORT`,
    },
  );
}
