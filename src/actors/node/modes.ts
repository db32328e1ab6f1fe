/**
 * Stores the link mode that an operator set for each peer, and tracks the modes that the links
 * report.
 */

import { z } from 'zod';
import type { LinkMode } from '../../api.ts';
import { LINK_MODES } from '../../ports/link-mode.ts';
import type { StoredRecord } from '../../ports/storage.ts';
import { DwcpError } from '../../util/errors.ts';
import { readJson } from '../../util/input/json.ts';
import type { LinkModeStatus } from '../link/reports.ts';
import type { LinkTable } from './links.ts';
import type { LinkModeMessage, NodeCommand, NodeContext } from './messages.ts';
import { type NodeActorOptions, reportFault } from './options.ts';

type LinkModePolicy = LinkMode | 'auto';

const LINK_MODE_KEY_PREFIX = 'mode/';

export class LinkModeTable {
  readonly #options: NodeActorOptions;
  readonly #links: LinkTable;
  readonly #policies = new Map<string, LinkModePolicy>();

  constructor(options: NodeActorOptions, links: LinkTable, context: NodeContext) {
    this.#options = options;
    this.#links = links;
    const read = context.completion<readonly StoredRecord[]>((outcome) => {
      return { type: 'modesRead', outcome };
    });
    context.effect(() => options.storage.list(LINK_MODE_KEY_PREFIX, read));
  }

  receive(
    message: LinkModeMessage | (NodeCommand & { type: 'setLinkMode' }),
    context: NodeContext,
  ): void {
    switch (message.type) {
      case 'setLinkMode': {
        const { peer, policy, done } = message;
        const stored = context.completion<void>((outcome) => {
          return { type: 'modeStored', peer, policy, outcome, done };
        });
        const value = new TextEncoder().encode(JSON.stringify({ policy }));
        return context.effect(() =>
          this.#options.storage.put(`${LINK_MODE_KEY_PREFIX}${peer}`, value, stored),
        );
      }
      case 'modeStored':
        if (message.outcome.ok) this.#setPolicy(message.peer, message.policy);
        return context.effect(() => message.done(message.outcome));
      case 'modesRead':
        if (!message.outcome.ok) return reportFault(this.#options, message.outcome.error);
        for (const { key, value } of message.outcome.value) this.#restorePolicy(key, value);
        return;
    }
  }

  /**
   * Sends the operator's link mode for `peer` to its link. Called whenever the link comes up,
   * because the mode may have been set while the link was down.
   */
  apply(peer: string): void {
    const policy = this.#policies.get(peer);
    if (policy !== undefined) this.#links.setMode(peer, policy);
  }

  report(peer: string, status: LinkModeStatus): void {
    const { view } = this.#options;
    const before = view.linkModeByPeer.get(peer);
    view.linkModeByPeer.set(peer, status);
    const { change } = status;
    if (change === null || change === before?.change) return;
    view.events$.next({ type: 'linkMode', peer, change });
  }

  #setPolicy(peer: string, policy: LinkModePolicy): void {
    this.#policies.set(peer, policy);
    this.apply(peer);
  }

  /**
   * Restores a stored link mode, unless the operator has set a newer one since startup. An
   * unreadable record is logged and ignored.
   */
  #restorePolicy(key: string, value: Uint8Array): void {
    const peer = key.slice(LINK_MODE_KEY_PREFIX.length);
    const policy = parsePolicy(value);
    if (policy !== null && !this.#policies.has(peer)) return this.#setPolicy(peer, policy);
    if (policy !== null) return;
    const message = `the link mode (transfer tuning) that was saved for the connection to "${peer}" (entry ${key} in the data directory) is invalid and was ignored`;
    reportFault(
      this.#options,
      new DwcpError('ERR_DWCP_STORAGE', message, { hint: 'Set the mode again with: dwcp mode' }),
    );
  }
}

const storedPolicySchema = z.object({ policy: z.enum(['auto', ...LINK_MODES]) });

function parsePolicy(value: Uint8Array): LinkModePolicy | null {
  return storedPolicySchema.safeParse(readJson(value)).data?.policy ?? null;
}
