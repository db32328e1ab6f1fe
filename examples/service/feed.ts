/** The changes of a tenant's VMs as server-sent events. A client can resume on any host. */
import type { ServerResponse } from 'node:http';
import type { DwcpNode } from 'dwcp';
import { vms } from './records.js';

const BACKLOG_MAX_BYTES = 2 ** 20;
/** The client must forget what it has seen, and its last id. The current VMs follow. */
const RESET = 'event: reset\nid:\ndata:\n\n';

export function sendFeed(
  node: DwcpNode,
  tenant: string,
  after: number | undefined,
  response: ServerResponse,
): void {
  response.writeHead(200, { 'content-type': 'text/event-stream' }).flushHeaders();
  const follow = (after?: number): void => {
    if (after === undefined) response.write(RESET);
    const changes = vms(node).watch({ prefix: `${tenant}-`, after });
    const watching = changes.subscribe({
      next({ at, name, value }) {
        response.write(`id: ${at}\ndata: ${JSON.stringify({ name, vm: value })}\n\n`);
        if (response.writableLength > BACKLOG_MAX_BYTES) response.destroy();
      },
      error: (error) => (error.code === 'ERR_DWCP_COMPACTED' ? follow() : response.end()),
    });
    response.once('close', () => watching.unsubscribe());
  };
  follow(after);
}
