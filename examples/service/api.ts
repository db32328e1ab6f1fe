/** The HTTP API, which every host serves. It trusts its callers, so put a proxy in front. */
import { DwcpError, type DwcpNode } from 'dwcp';
import Fastify, { type FastifyInstance, type FastifyRequest } from 'fastify';
import { z } from 'zod';
import { Account } from './account.js';
import { sendFeed } from './feed.js';

const PATH = z.object({ tenant: z.string().regex(/^[a-z][a-z0-9]{0,30}$/) });
const VM_PATH = z.object({ vm: z.string().max(64) });
const QUOTA = z.object({ quota: z.int().min(0) });
const NEW_VM = z.object({ key: z.string().max(64), memoryMib: z.int().min(16).max(65_536) });
const LAST_EVENT_ID = z.coerce.number().int().min(0).optional();

export function api(node: DwcpNode): FastifyInstance {
  const app = Fastify({ forceCloseConnections: true });
  const account = ({ params }: FastifyRequest) => new Account(node, PATH.parse(params).tenant);
  const vm = ({ params }: FastifyRequest) => VM_PATH.parse(params).vm;

  app.get('/:tenant', (request) => account(request).show());
  app.put('/:tenant', (request) => account(request).setQuota(QUOTA.parse(request.body).quota));
  app.post('/:tenant/vms', async (request) => {
    const { key, memoryMib } = NEW_VM.parse(request.body);
    return { vm: await account(request).create(key, memoryMib) };
  });
  app.post('/:tenant/vms/:vm/start', (request) => account(request).start(vm(request)));
  app.post('/:tenant/vms/:vm/stop', (request) => account(request).stop(vm(request)));
  app.delete('/:tenant/vms/:vm', (request) => account(request).delete(vm(request)));
  app.get('/:tenant/events', ({ params, headers }, reply) => {
    const { tenant } = PATH.parse(params);
    const after = LAST_EVENT_ID.parse(headers['last-event-id']);
    sendFeed(node, tenant, after, reply.hijack().raw);
  });

  app.setErrorHandler((error, _, reply) => {
    if (error instanceof z.ZodError) return reply.code(400).send(new Error(z.prettifyError(error)));
    // The request may have taken effect all the same. Each one is safe to repeat, on any host.
    if (error instanceof DwcpError) reply.code(503);
    return reply.send(error);
  });
  return app;
}
