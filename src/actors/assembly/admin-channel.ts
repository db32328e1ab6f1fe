/**
 * Carries an operator's requests from one agent to another over the hosts' own links, so that a
 * command works through any agent. It is not part of the public API.
 */
import type { DwcpNode } from '../../api.ts';
import type { PendingCalls } from '../../util/pending-calls.ts';
import { completeFromPromise } from '../../util/promised.ts';
import type { VmSubsystem } from '../vms/spawn.ts';

export interface PeerAdminChannel {
  call(host: string, request: unknown): Promise<unknown>;
  /** Sets the handler of other hosts' requests, which have not been validated. */
  serve(handler: (request: unknown) => Promise<unknown>): void;
}

/** The channel of each running node. */
export const peerAdminChannels: WeakMap<DwcpNode, PeerAdminChannel> = new WeakMap();

export function registerPeerAdminChannel(
  node: DwcpNode,
  vms: VmSubsystem,
  calls: PendingCalls,
): void {
  peerAdminChannels.set(node, {
    call: (host, admin) => calls.begin((done) => vms.call(host, { admin }, done)),
    serve: (handler) => {
      vms.serveForwardedAdminRequest = (request, done) =>
        completeFromPromise(() => handler(request), done);
    },
  });
}
