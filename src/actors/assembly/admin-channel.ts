/**
 * Carries an operator's requests from one agent to another over the hosts' own links, so that a
 * command works through any agent. It is not part of the public API.
 */

import type { DwcpNode } from '../../api/node.ts';
import type { MigrateOptions } from '../../api.ts';
import type { PendingCalls } from '../../util/pending-calls.ts';
import { completeFromPromise } from '../../util/promised.ts';
import type { SpawnedNode } from './spawn.ts';

export interface PeerAdminChannel {
  call(host: string, request: unknown): Promise<unknown>;
  /** Rejects if the VM's rules forbid the migration, which a source of 0.3.0 would not check. */
  checkRules(vm: string, options: MigrateOptions): Promise<void>;
  /** Sets the handler of other hosts' requests, which have not been validated. */
  serve(handler: (request: unknown) => Promise<unknown>): void;
}

/** The channel of each running node. */
export const peerAdminChannels: WeakMap<DwcpNode, PeerAdminChannel> = new WeakMap();

export function registerPeerAdminChannel(
  node: DwcpNode,
  { vms, commands }: SpawnedNode,
  calls: PendingCalls,
): void {
  peerAdminChannels.set(node, {
    call: (host, admin) => calls.begin((done) => vms.call(host, { admin }, done)),
    checkRules: (vm, options) => calls.begin((done) => commands.checkRules(vm, options, done)),
    serve: (handler) => {
      vms.serveForwardedAdminRequest = (request, done) =>
        completeFromPromise(() => handler(request), done);
    },
  });
}
