/** node main.js [--vms N] THIS_HOST OTHER_HOST..., where each host is NAME=ADDRESS:PORT. */
import { parseArgs } from 'node:util';
import { memoryGuest, startNode } from 'dwcp';
import { agent, load } from './agent.js';

const options = { vms: { type: 'string', default: '0' } } as const;
const { values, positionals } = parseArgs({ options, allowPositionals: true });
const [self, ...peers] = positionals.map((text) => {
  const [id = '', host = '', port = ''] = text.split(/[=:]/);
  return { id, host, port: Number(port) };
});
if (self === undefined) throw new Error('name this host and then the others, as NAME=ADDRESS:PORT');

const { id, ...listen } = self;
const keys = `dwcp-keys/${id}`;
const node = await startNode({
  id,
  listen,
  peers,
  dataDir: `dwcp-data/${id}`,
  group: { voters: [], electionMs: 1000 },
  identity: {
    certFile: `${keys}/${id}.pem`,
    keyFile: `${keys}/${id}.key.pem`,
    caFile: `${keys}/ca.pem`,
  },
  actors: [load],
});
node.events$.subscribe((event) => {
  if (event.type === 'owner') console.log(`${event.vm} is on ${event.owner?.owner ?? 'no host'}`);
});
await node.ready();
for (let index = 0; index < Number(values.vms); index += 1) {
  await node.adopt(memoryGuest({ name: `${id}-vm${index}`, memoryBytes: 2 ** 24 }));
}
await agent(node);
