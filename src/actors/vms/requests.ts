/** What a peer may ask about a VM, and what it may answer. */

import { z } from 'zod';
import type { EventKind } from '../../ports/events.ts';
import type { FenceProof, FindWritersRequest, VmRequest } from '../../protocols/vms/procedure.ts';
import { DwcpError } from '../../util/errors.ts';
import { nodeId, operatorName } from '../../util/input/schemas.ts';
import type { AnswerTo } from '../call-wire.ts';
import { causeSchema } from '../events/schemas.ts';
import { isMigrationId } from '../ids.ts';
import { amount, leaseSchema, name, optional, vmNameSchema } from '../schemas.ts';
import type { KnownCause } from '../view/causes.ts';
import { writersSchema, writtenVolumesSchema } from './writers/schemas.ts';

/** A request of an operator or a program, in a message of the admin service. */
export type ForwardedRequest = z.output<typeof forwardedRequestSchema>;
export type VmCallRequest = (VmRequest & WithCause) | FindWritersRequest | ForwardedRequest;
export type VmAnswerTo<R extends VmCallRequest> = AnswerTo<R, typeof VM_CALLS.answerSchemas>;

export interface WithCause {
  readonly cause?: KnownCause | undefined;
}

/** These requests say who gave the command, for the cluster's history. */
export const EVENT_KIND_BY_REQUEST: Partial<Record<VmRequest['type'], EventKind>> = {
  start: 'start',
  stop: 'stop',
  alreadyOff: 'stop',
};

/** It must fit into one frame. */
export const FORWARDED_MESSAGE_BYTES_MAX = 675_000;

export function bounded(message: Uint8Array): Uint8Array {
  if (message.length <= FORWARDED_MESSAGE_BYTES_MAX) return message;
  throw new DwcpError('ERR_DWCP_LIMIT', 'the message is too large to pass between agents', {
    hint: 'Run the command on the host that has the VM.',
  });
}

const forwardedMessageSchema = z.custom<Uint8Array>(
  (bytes) => bytes instanceof Uint8Array && bytes.length <= FORWARDED_MESSAGE_BYTES_MAX,
);

const forwardedRequestSchema = z.object({
  type: z.literal('admin'),
  method: name,
  message: forwardedMessageSchema,
  /** Absent from a program's request. */
  operator: optional(operatorName),
  migrationId: optional(z.string().refine(isMigrationId)),
  cause: optional(causeSchema),
  ifHeld: optional(leaseSchema),
});

const requestSchema: z.ZodType<VmCallRequest> = z.discriminatedUnion('type', [
  forwardedRequestSchema,
  z.object({
    type: z.enum(['giveUp', 'restart', 'inherit', 'fence', 'dropCopies', 'follow']),
    vm: vmNameSchema,
  }),
  z.object({
    type: z.enum(['admit', 'start']),
    vm: vmNameSchema,
    stateIsLost: z.boolean().optional(),
    vmCountMax: optional(amount),
    isRepeated: z.boolean().optional(),
    cause: optional(causeSchema),
    ifHeld: optional(leaseSchema),
  }),
  z.object({
    type: z.literal('guard'),
    vm: vmNameSchema,
    uuid: z.guid(),
    adopter: name,
    copy: optional(z.object({ checksum: amount, mayHaveStaleFiles: z.boolean() })),
  }),
  z.object({
    type: z.literal('findWriters'),
    vm: vmNameSchema,
    starter: name,
    disks: writtenVolumesSchema,
  }),
  z.object({ type: z.literal('resume'), vm: vmNameSchema, epoch: amount }),
  z.object({
    type: z.literal('alreadyOff'),
    vm: vmNameSchema,
    epoch: optional(amount),
    cause: optional(causeSchema),
    ifHeld: optional(leaseSchema),
  }),
  z.object({
    type: z.literal('vouch'),
    vm: vmNameSchema,
    heir: nodeId,
  }),
  z.object({
    type: z.literal('stop'),
    vm: vmNameSchema,
    force: z.boolean(),
    cause: optional(causeSchema),
    ifHeld: optional(leaseSchema),
    epoch: optional(amount),
  }),
]);

const fenceProofSchema: z.ZodType<FenceProof> = z.object({
  owner: name,
  epoch: amount.int(),
  bootCount: optional(amount),
});

export const VM_CALLS = {
  path: 'vms',
  requestSchema,
  answerSchemas: {
    admit: z.boolean(),
    fence: fenceProofSchema,
    findWriters: writersSchema,
    admin: forwardedMessageSchema,
  },
};

/** Whether the answer waits for a process to start or to exit. */
export function isStartOrStopRequest(request: VmCallRequest): request is VmRequest {
  return ['start', 'restart', 'inherit', 'stop'].includes(request.type);
}
