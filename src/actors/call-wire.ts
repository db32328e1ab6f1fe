/** Encodes the calls of `proto/calls.proto`. A peer's request or answer is checked here. */

import type { z } from 'zod';
import type { dwcp } from '#wire';
import { protocolViolation } from '../protocols/migration/errors.ts';
import {
  DwcpError,
  type ErrorCode,
  failed,
  type Outcome,
  outcomeOf,
  succeeded,
} from '../util/errors.ts';
import { validate } from './schemas.ts';

type CallType = NonNullable<dwcp.CallRequest['type']>;

export interface CallRequest {
  readonly type: CallType;
  readonly vm?: string;
}

/** A call that is not listed only succeeds or fails. */
export type AnswerSchemas = { readonly [Type in CallType]?: z.ZodType };

export type AnswerTo<R extends CallRequest, Answers> = R['type'] extends keyof Answers
  ? z.output<Answers[R['type']]>
  : unknown;

export interface CallProtocol<Request extends CallRequest, Answers extends AnswerSchemas> {
  /** Of the actor on each host. */
  readonly path: string;
  readonly requestSchema: z.ZodType<Request>;
  readonly answerSchemas: Answers;
}

export function requestToWire(request: CallRequest): dwcp.IVmCall {
  return { request: { [request.type]: request } };
}

/** Null if the message is no request. */
export function requestFromWire<Request extends CallRequest>(
  { path, requestSchema }: CallProtocol<Request, AnswerSchemas>,
  { request }: dwcp.VmCall,
): Outcome<Request> | null {
  if (request === null) return null;
  const fields = taggedFieldsOf(request);
  return outcomeOf(() =>
    validate(requestSchema, fields, `a request about ${path}`, 'Update all agents.'),
  );
}

/** A spread would lose the defaults of absent fields. */
function taggedFieldsOf(request: dwcp.CallRequest): unknown {
  const { type } = request;
  return type ? Object.assign(request[type] ?? {}, { type }) : {};
}

export function answerToWire({ type }: CallRequest, outcome: Outcome<unknown>): dwcp.IVmCall {
  if (!outcome.ok) return errorToWire(outcome.error);
  return { answer: { [type]: outcome.value } };
}

export function errorToWire(error: DwcpError): dwcp.IVmCall {
  const { code: errorCode, message: errorMessage, hint: errorHint } = error;
  return { errorCode, errorMessage, errorHint };
}

export function answerFromWire(
  { answerSchemas }: CallProtocol<CallRequest, AnswerSchemas>,
  { peer, request: { type } }: { readonly peer: string; readonly request: CallRequest },
  wire: dwcp.VmCall,
): Outcome<unknown> {
  if (wire.errorCode !== '')
    return failed(errorFromWire(wire.errorCode, wire.errorMessage, wire.errorHint));
  const value = wire.answer ? Reflect.get(wire.answer, type) : undefined;
  const checked = answerSchemas[type]?.safeParse(value);
  if (checked === undefined || checked.success) return succeeded(checked?.data);
  return failed(protocolViolation(`the answer of ${peer} to the request ${type} is malformed`));
}

export function errorFromWire(errorCode: string, errorMessage: string, hint: string): DwcpError {
  const code = /^ERR_DWCP_[A-Z_]+$/.test(errorCode)
    ? (errorCode as ErrorCode)
    : 'ERR_DWCP_PROTOCOL';
  return new DwcpError(code, errorMessage, hint === '' ? {} : { hint });
}
