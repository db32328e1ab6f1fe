/** Runs one process per host on loopback. Each gets its node's options as its plan. */
import { join } from 'node:path';
import type { StartNodeOptions } from '../src/api.ts';
import { createAuthority, issueNodeIdentity } from '../src/identity/authority.ts';
import { saveNodeIdentity } from '../src/identity/files.ts';
import { freePorts } from '../src/lab/free-ports.ts';
import { Child, type Functions } from './child.ts';
import { withDirectory } from './harness.ts';

/** Runs `work` on hosts that are named from `host-0` on. `extra` is added to each plan. */
export function withHosts<Served extends Functions, T>(
  program: URL,
  count: number,
  extra: object,
  work: (hosts: readonly Child<Served>[], directory: string) => Promise<T>,
): Promise<T> {
  const hosts: Child<Served>[] = [];
  const stop = () => Promise.all(hosts.map((host) => host.kill()));
  return withDirectory(stop, async (directory) => {
    const authority = await createAuthority();
    const ports = await freePorts(count);
    const all = ports.map((port, at) => ({ id: `host-${at}`, host: '127.0.0.1', port }));
    for (const { id, ...listen } of all) {
      const options: StartNodeOptions = {
        id,
        listen,
        peers: all.filter((peer) => peer.id !== id),
        identity: saveNodeIdentity(join(directory, id), await issueNodeIdentity(authority, id)),
        dataDir: join(directory, id, 'data'),
        group: { voters: all.map((peer) => peer.id), electionMs: 2_000 },
        linkMode: 'datacenter',
      };
      hosts.push(new Child(program, { ...options, ...extra }));
    }
    return work(hosts, directory);
  });
}
