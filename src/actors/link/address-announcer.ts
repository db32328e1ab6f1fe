/**
 * A call introduces two hosts, or tells a peer of a new address. The caller sends its address in a
 * single frame. The callee then opens a link to that address, which verifies the host's identity.
 */

import { dwcp } from '#wire';
import type { ControlChannel, HostPort } from '../../ports/transport.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { isDiallable } from '../../util/input/address.ts';
import { tryDecode } from '../../util/protobuf.ts';
import { shell } from '../../util/shell.ts';
import type { LinksOptions } from './options.ts';

/** The limit on accepted connections that have not sent a frame yet. */
const SILENT_CONNECTIONS_MAX = 64;

export class AddressAnnouncer {
  readonly #options: LinksOptions;
  /**
   * The accepted connections that have not sent a frame yet, oldest first. Beyond `SILENT_CONNECTIONS_MAX`,
   * the oldest is closed.
   */
  readonly #silentConnections: ControlChannel[] = [];

  constructor(options: LinksOptions) {
    this.#options = options;
  }

  /**
   * Asks the host at `address` to open a link back to `ownAddress`, and completes with that host's name.
   */
  join(address: HostPort, ownAddress: HostPort, done: Completion<string>): void {
    const { control, nodeId } = this.#options;
    control.dial(address, null, (outcome) => {
      if (!outcome.ok) return done(outcome);
      const channel = outcome.value;
      let isRefused = false;
      channel.subscribe((event) => {
        if (isRefused) return;
        // The other host acknowledges our request for a link by closing the connection.
        if (event.type === 'closed') return done(succeeded(channel.peer));
        if (!decodeLinkCall(event.frame)?.isNameTaken) return;
        isRefused = true;
        channel.close();
        done(failed(nameTakenError(nodeId, channel.peer)));
      });
      sendCall(channel, { ...ownAddress, joins: true });
    });
  }

  answer(channel: ControlChannel): void {
    const { onAddressAnnounced } = this.#options;
    if (onAddressAnnounced === undefined) return channel.close();
    this.#silentConnections.push(channel);
    if (this.#silentConnections.length > SILENT_CONNECTIONS_MAX)
      this.#silentConnections.shift()?.close();
    channel.subscribe((event) => {
      const call = event.type === 'closed' ? null : decodeLinkCall(event.frame);
      if (refuseIfNameTaken(call, channel, this.#options)) return;
      const at = this.#silentConnections.indexOf(channel);
      if (at >= 0) this.#silentConnections.splice(at, 1);
      if (event.type === 'closed') return;
      if (call !== null && isDiallable(call))
        onAddressAnnounced(channel.peer, { host: call.host, port: call.port }, call.onlyIfKnown);
      channel.close();
    });
  }
}

export function sendCall(channel: ControlChannel, linkCall: dwcp.ILinkCall): void {
  channel.send(dwcp.Envelope.encode({ from: 'link', to: 'link', linkCall }).finish());
}

/**
 * If a joining host's name is taken, tells it so and returns true. The joining host closes the
 * connection, because closing it here could lose the reply.
 */
export function refuseIfNameTaken(
  call: dwcp.LinkCall | null | undefined,
  channel: ControlChannel,
  { isNameTaken, log }: LinksOptions,
): boolean {
  const { peer } = channel;
  if (!call?.joins || !isNameTaken?.(peer)) return false;
  log?.(
    { peer, code: 'ERR_DWCP_IDENTITY' },
    'refused: a joining host has the same name as a host of the cluster',
  );
  sendCall(channel, { isNameTaken: true });
  return true;
}

function nameTakenError(name: string, refusingHost: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_IDENTITY',
    `the cluster of "${refusingHost}" already has a host "${name}"`,
    {
      hint: `Give this host a unique name. If it replaces that host, first run: ${shell`dwcp group remove ${name}`}`,
    },
  );
}

/**
 * Decodes a frame in which a host asks for a link to be opened to it, or is refused one. Null for
 * any other frame.
 */
function decodeLinkCall(frame: Uint8Array): dwcp.LinkCall | null {
  return tryDecode(dwcp.Envelope, frame)?.linkCall ?? null;
}
