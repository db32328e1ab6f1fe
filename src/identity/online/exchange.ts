/** The online CA's protocol: one line of JSON each way, over TLS on a host's control port. */

import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { type ConnectionOptions, connect, type TLSSocket } from 'node:tls';
import { z } from 'zod';
import { DwcpError } from '../../util/errors.ts';
import { type Address, formatAddress } from '../../util/input/address.ts';
import { type Parsed, readJson } from '../../util/input/json.ts';
import { printable } from '../../util/printable.ts';
import { nodeIdOf } from '../node-id.ts';
import type { TokenRedemption } from './grants.ts';
import { authorityPinOf } from './token.ts';

/** The ALPN name that tells these connections from links. */
export const AUTHORITY_ALPN = 'dwcp-ca/1';
export const EXCHANGE_TIMEOUT_MS = 20_000;
export const REQUEST_BYTES_MAX = 4096;
const ANSWER_BYTES_MAX = 17 * 2 ** 20;

export type Request =
  | ({ readonly type: 'join' } & TokenRedemption)
  /** Asks for the CRL, and for a new certificate if the caller's is due. */
  | { readonly type: 'renew' }
  /** Tells a host that the CRL has changed. */
  | { readonly type: 'notify' };

export type CaAnswer = Parsed<typeof caAnswerSchema>;

export const caRequestSchema: z.ZodType<Request> = z.discriminatedUnion('type', [
  z.object({
    type: z.literal('join'),
    host: z.string(),
    secret: z.string(),
    publicKey: z.string(),
  }),
  z.object({ type: z.literal('renew') }),
  z.object({ type: z.literal('notify') }),
]);

const caAnswerSchema = z.object({
  refusal: z.object({ message: z.string(), hint: z.string() }).optional(),
  crlPem: z.string().optional(),
  certificatePem: z.string().optional(),
  /** The CA's host, as far as the answering host knows. */
  issuer: z.string().optional(),
  electionMs: z.number().optional(),
});

export interface HostWithPinnedCa {
  readonly host: string;
  readonly address: Address;
  readonly pin: string;
}

export interface Reply extends CaAnswer {
  readonly authorityPem: string;
  /** This host's address on the way to the callee. */
  readonly localAddress: string;
}

/** Sends nothing until the callee has proved its name and its CA. Throws its refusal. */
export async function sendCaRequest(
  callee: HostWithPinnedCa,
  request: Request,
  clientCredentials: Pick<ConnectionOptions, 'cert' | 'key'> = {},
): Promise<Reply> {
  const calleeLabel = `${callee.host} at ${formatAddress(callee.address)}`;
  const socket = connect({
    ...callee.address,
    ...clientCredentials,
    minVersion: 'TLSv1.3',
    ALPNProtocols: [AUTHORITY_ALPN],
    // A joining host knows only the hash of the CA's certificate, so `verify` checks the chain.
    rejectUnauthorized: false,
  });
  const timer = setTimeout(() => socket.destroy(new Error('timed out')), EXCHANGE_TIMEOUT_MS);
  try {
    await once(socket, 'secureConnect');
    const authorityPem = verifyCalleeChain(socket, callee, calleeLabel);
    const localAddress = socket.localAddress ?? '';
    socket.write(`${JSON.stringify(request)}\n`);
    const answer = caAnswerSchema.parse(await readJsonLine(socket, ANSWER_BYTES_MAX));
    if (answer.refusal === undefined) return { ...answer, authorityPem, localAddress };
    const { message, hint } = answer.refusal;
    throw new DwcpError('ERR_DWCP_IDENTITY', printable(`${callee.host} refused: ${message}`), {
      hint: printable(hint),
    });
  } catch (cause) {
    if (cause instanceof DwcpError) throw cause;
    const what = `no answer from ${calleeLabel}: ${(cause as Error).message}`;
    const hint =
      'Check that its agent runs and that the firewall allows this port, then try again.';
    throw new DwcpError('ERR_DWCP_PEER_UNREACHABLE', what, { hint, cause });
  } finally {
    clearTimeout(timer);
    socket.destroy();
  }
}

function verifyCalleeChain(
  socket: TLSSocket,
  callee: HostWithPinnedCa,
  calleeLabel: string,
): string {
  const { raw, issuerCertificate } = socket.getPeerCertificate(true);
  const certificate = new X509Certificate(raw);
  const authority = new X509Certificate(issuerCertificate?.raw ?? raw);
  const refuse = (why: string): DwcpError =>
    new DwcpError('ERR_DWCP_IDENTITY', `cannot trust ${calleeLabel}: ${why}`, {
      hint: 'To join, use a token from "dwcp token HOST" on the host that has the CA now.',
    });
  if (authorityPinOf(authority.raw) !== callee.pin || !certificate.verify(authority.publicKey)) {
    throw refuse('it has another CA, and so belongs to another cluster');
  }
  if (nodeIdOf(certificate) !== callee.host) throw refuse(`it is "${nodeIdOf(certificate)}"`);
  if (socket.alpnProtocol !== AUTHORITY_ALPN) throw refuse('its identity.renew is off');
  const { validFrom, validTo } = certificate;
  if (Date.now() > Date.parse(validFrom) && Date.now() < Date.parse(validTo)) {
    return authority.toString();
  }
  const what = `the certificate of ${calleeLabel} is valid from ${validFrom} to ${validTo}, but this host's clock says ${new Date().toISOString()}`;
  throw new DwcpError('ERR_DWCP_IDENTITY', what, { hint: 'Check the clocks of both hosts.' });
}

export function readJsonLine(socket: TLSSocket, bytesMax: number): Promise<unknown> {
  return new Promise((resolve, reject) => {
    let text = '';
    const onData = (chunk: Buffer): void => {
      text += chunk.toString('latin1');
      if (text.length > bytesMax) socket.destroy(new Error('the message is too long'));
      else if (chunk.includes('\n')) {
        socket.off('data', onData);
        resolve(readJson(Buffer.from(text, 'latin1').toString()));
      }
    };
    socket.on('data', onData).on('error', reject);
    socket.on('close', () => reject(new Error('the connection was closed')));
  });
}
