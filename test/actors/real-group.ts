/** Standalone members of either engine on loopback, with their logs in a temporary directory. */
import assert from 'node:assert/strict';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before } from 'node:test';
import {
  createAuthority,
  issueNodeIdentity,
  type NodeIdentity,
} from '../../src/identity/authority.ts';
import { freePort } from '../../src/lab/free-ports.ts';
import type { HostPort } from '../../src/ports/transport.ts';

export interface Place {
  readonly group: string;
  readonly dataDir: string;
  readonly listen: HostPort;
  readonly identity: NodeIdentity;
  readonly peers: readonly { readonly id: string; readonly address: HostPort }[];
}

export interface RealGroup<M> {
  placeOf(name: string): Place;
  memberOf(name: string): M;
  start(name: string): Promise<void>;
  stop(name: string): Promise<void>;
}

/** The members run from before the first test of the calling suite until after its last. */
export function realGroup<M extends { stop(): Promise<void> }>(
  names: readonly string[],
  startMember: (name: string, place: Place) => Promise<M>,
): RealGroup<M> {
  const places = new Map<string, Place>();
  const running = new Map<string, M>();
  const group: RealGroup<M> = {
    placeOf: (name) => places.get(name) ?? assert.fail(`${name} is no member`),
    memberOf: (name) => running.get(name) ?? assert.fail(`${name} does not run`),
    start: async (name) => void running.set(name, await startMember(name, group.placeOf(name))),
    stop: async (name) => {
      await group.memberOf(name).stop();
      running.delete(name);
    },
  };
  let directory: string;
  before(async () => {
    directory = await mkdtemp(join(tmpdir(), 'dwcp-group-'));
    const authority = await createAuthority();
    const all = [];
    for (const id of names)
      all.push({ id, address: { host: '127.0.0.1', port: await freePort() } });
    for (const { id, address: listen } of all) {
      const identity = await issueNodeIdentity(authority, id);
      const peers = all.filter((peer) => peer.id !== id);
      places.set(id, { group: 'g', dataDir: join(directory, id), listen, identity, peers });
    }
    await Promise.all(names.map(group.start));
  });
  after(async () => {
    await Promise.all([...running.keys()].map(group.stop));
    await rm(directory, { recursive: true });
  });
  return group;
}
