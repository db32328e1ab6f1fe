/** HTTP helpers shared by all routes of the web UI. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { gunzipSync } from 'node:zlib';
import { DwcpError } from '../../util/errors.ts';
import type { StaticFile } from './files.ts';

/** Request bodies are small: a login secret, or an action with a few names. */
const BODY_CHARACTERS_MAX = 2048;

/** Reads the request body, truncated to `BODY_CHARACTERS_MAX`. */
export async function readBody(request: IncomingMessage): Promise<string> {
  let body = '';
  for await (const text of request.setEncoding('utf8'))
    body = `${body}${text}`.slice(0, BODY_CHARACTERS_MAX);
  return body;
}

export function cookieOf({ headers }: IncomingMessage, name: string): string {
  const cookies = (headers.cookie ?? '').split('; ');
  return cookies.find((each) => each.startsWith(`${name}=`))?.slice(name.length + 1) ?? '';
}

export function answerRefusal(response: ServerResponse, status: number, reason: string): void {
  response.writeHead(status, { 'content-type': 'text/plain; charset=utf-8' }).end(`${reason}\n`);
}

export function answerError(response: ServerResponse, error: unknown): void {
  if (response.headersSent) return void response.destroy();
  if (!(error instanceof DwcpError)) return answerRefusal(response, 500, String(error));
  const { code, message, hint } = error;
  answerRefusal(
    response,
    code === 'ERR_DWCP_USAGE' ? 400 : 409,
    `${code}: ${message}. ${hint ?? ''}`,
  );
}

export function answerJson(response: ServerResponse, status: number, document: unknown): void {
  response.writeHead(status, { 'content-type': 'application/json' });
  response.end(`${JSON.stringify(document)}\n`);
}

export function answerFile(
  request: IncomingMessage,
  response: ServerResponse,
  file: StaticFile,
): void {
  response.setHeader('content-type', file.contentType);
  if (!request.headers['accept-encoding']?.includes('gzip')) response.end(gunzipSync(file.gzipped));
  else response.setHeader('content-encoding', 'gzip').end(file.gzipped);
}
