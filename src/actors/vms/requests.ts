/** Validates a peer's request about a VM. */

import { z } from 'zod';
import type { FenceProof, FindWritersRequest, VmRequest } from '../../protocols/vms/procedure.ts';
import { type Outcome, outcomeOf } from '../../util/errors.ts';
import { nodeId } from '../../util/input/schemas.ts';
import { amount, name, validate, vmNameSchema } from '../schemas.ts';
import { writtenVolumesSchema } from './writers/schemas.ts';

const requestSchema: z.ZodType<VmRequest | FindWritersRequest> = z.discriminatedUnion('type', [
  z.object({
    type: z.enum(['giveUp', 'restart', 'inherit', 'fence', 'dropCopies', 'follow']),
    vm: vmNameSchema,
  }),
  z.object({
    type: z.enum(['admit', 'start']),
    vm: vmNameSchema,
    stateIsLost: z.boolean().optional(),
  }),
  z.object({
    type: z.literal('guard'),
    vm: vmNameSchema,
    uuid: z.guid(),
    adopter: name,
    copy: z.object({ checksum: amount, mayHaveStaleFiles: z.boolean() }).optional(),
  }),
  z.object({
    type: z.literal('findWriters'),
    vm: vmNameSchema,
    starter: name,
    disks: writtenVolumesSchema,
    takesWriters: z.literal(true).optional(),
  }),
  z.object({ type: z.literal('alreadyOff'), vm: vmNameSchema, epoch: amount.optional() }),
  z.object({
    type: z.literal('vouch'),
    vm: vmNameSchema,
    heir: nodeId,
  }),
  z.object({
    type: z.literal('stop'),
    vm: vmNameSchema,
    force: z.boolean(),
    epoch: amount.optional(),
  }),
]);

export function parseVmRequest(input: unknown): Outcome<VmRequest | FindWritersRequest> {
  return outcomeOf(() =>
    validate(requestSchema, input, 'a request about a VM', 'Update all agents.'),
  );
}

/** Whether the answer waits for a process to start or to exit. */
export function isStartOrStopRequest(request: object): request is VmRequest {
  return ['start', 'restart', 'inherit', 'stop'].includes(Object(request).type);
}

const fenceProofSchema = z.object({
  owner: name,
  epoch: amount.int(),
  bootCount: amount.optional(),
});

export function parseFenceProof(answer: unknown): Outcome<FenceProof> {
  return outcomeOf(() => {
    const proof = validate(fenceProofSchema, answer, 'a proof of fencing', 'Update all agents.');
    return { ...proof, bootCount: proof.bootCount };
  });
}
