/** Connects the renewal of certificates to a node's view of its cluster. */
import { NODE_DEFAULTS, type StartNodeOptions } from '../../api.ts';
import type { Credentials } from '../../identity/credentials.ts';
import type { CredentialRenewal } from '../../identity/online/renewal.ts';
import type { OwnershipAnswer } from '../../ports/ownership/types.ts';
import type { SharedPortAlpnService } from '../../transports/tls-control.ts';
import { toPromise } from '../../util/promised.ts';
import type { SpawnedNode } from './spawn.ts';

const LOG_CATCH_UP_TIMEOUT_MS = 10_000;

export interface UnstartedCredentialRenewal {
  /** Drops connections until `start`, because the port opens before the node is complete. */
  readonly service: SharedPortAlpnService;
  start(node: SpawnedNode, reload: () => void): CredentialRenewal;
}

/** Null without `identity.renew`, which spares the slow loading of the X.509 library. */
export async function loadRenewal(
  { id, identity, group, logger }: StartNodeOptions,
  credentials: Credentials,
): Promise<UnstartedCredentialRenewal | null> {
  const { renew, crlFile } = identity;
  if (renew !== true || crlFile === undefined) return null;
  const renewalModule = await import('../../identity/online/renewal.ts');
  const { AUTHORITY_ALPN: protocol } = await import('../../identity/online/exchange.ts');
  let renewal: CredentialRenewal | null = null;
  const start: UnstartedCredentialRenewal['start'] = (
    { ownership, log, peers },
    reloadCredentials,
  ) => {
    renewal = new renewalModule.CredentialRenewal({
      files: { ...identity, crlFile },
      credentials,
      electionMs: group?.electionMs ?? NODE_DEFAULTS.electionMs,
      peers: () => peers.list(),
      isMember: async (host) => {
        // A copy of the log that lags could still have a removed host, or lack a new one.
        await toPromise<OwnershipAnswer>((done) =>
          ownership.propose([{ type: 'barrier', host: id }], LOG_CATCH_UP_TIMEOUT_MS, done),
        );
        return log.machine.hosts.get(host) !== null;
      },
      isPbft: () => log.machine.eraVoting.era.engine === 'pbft',
      reloadCredentials,
      log: (level, message) => logger?.[level](message),
    });
    return renewal;
  };
  const serve: SharedPortAlpnService['serve'] = (socket) =>
    renewal === null ? void socket.destroy() : renewal.service.serve(socket);
  return { service: { protocol, serve }, start };
}
