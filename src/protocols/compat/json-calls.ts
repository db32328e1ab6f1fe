/**
 * A host of 0.3.0 makes and answers the calls of `proto/calls.proto` in JSON. What it sends gets
 * today's shape here, and then the same checks. This file goes with 0.3.0.
 */

import { base64, type dwcp } from '#wire';
import { readJson } from '../../util/input/json.ts';

export const PROTOCOL_VERSION = 1;

export function writeRequest(request: { readonly type: string }): dwcp.IVmCall {
  return { requestJson: JSON.stringify(oldFormOf(request)) };
}

function oldFormOf(
  request: { readonly type: string } & dwcp.IForwardedRequest &
    dwcp.IVolumeQueries &
    dwcp.ITargetPath &
    dwcp.ITargetUserQuery,
): unknown {
  const { type, method, message, operator } = request;
  if (type === 'admin') return { admin: { method, message: toBase64(message), operator } };
  if (type === 'compareVolumes') return request.volumes;
  if (type === 'identifyTarget') return { identify: request.file };
  if (type === 'findTargetUser') return { userOf: request.target, except: request.except };
  return request;
}

export function readRequest(json: string): unknown {
  const old = Object(readJson(json));
  const { type, admin, identify, userOf, except } = old;
  if (admin) return { ...admin, type: 'admin', message: fromBase64(admin.message) };
  if (Array.isArray(old)) return { type: 'compareVolumes', volumes: old };
  if (identify) return { type: 'identifyTarget', file: identify };
  if (userOf) return { type: 'findTargetUser', target: userOf, except };
  // 0.3.0 takes any answer to `findWriters` for a yes.
  return type === 'findWriters' ? { ...old, wantsRefusal: true } : old;
}

export function writeAnswer(type: string, value: unknown): dwcp.IVmCall {
  return { answerJson: JSON.stringify(type === 'admin' ? toBase64(value) : (value ?? null)) };
}

/** Undefined unless there is an answer, because null is one. */
export function readAnswer(type: string, json: string): unknown {
  if (json === '') return undefined;
  const value = readJson(json);
  if (type === 'admin') return fromBase64(value);
  // 0.3.0 refuses the call if it finds a writer.
  return type === 'findWriters' ? (value ?? []) : value;
}

function toBase64(value: unknown): string {
  const bytes = value as Uint8Array;
  return base64.encode(bytes, 0, bytes.length);
}

function fromBase64(text: unknown): Uint8Array | null {
  if (typeof text !== 'string') return null;
  try {
    const bytes = new Uint8Array(base64.length(text));
    return bytes.subarray(0, base64.decode(text, bytes, 0));
  } catch {
    return null;
  }
}
