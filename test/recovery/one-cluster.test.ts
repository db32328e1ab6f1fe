/** One cluster never becomes two. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import {
  allowNewCluster,
  keepPeersFileUpdated,
  optionsToJoinFormerPeers,
} from '../../src/actors/assembly/former-peers.ts';
import type { SpawnedNode } from '../../src/actors/assembly/spawn.ts';
import type { StartNodeOptions } from '../../src/api.ts';
import { otherClusterProcessVerdict } from '../../src/protocols/ownership/custody.ts';
import { areSiblingClusters } from '../../src/protocols/ownership/introduction.ts';
import { OwnershipMachine } from '../../src/protocols/ownership/machine.ts';

const dataDir = mkdtempSync(join(tmpdir(), 'dwcp-founder-'));
after(() => rmSync(dataDir, { recursive: true }));

test('a host configured without peers rejoins its former peers, if it had any, instead of bootstrapping a new cluster', async () => {
  const identity = { certFile: join(dataDir, 'a.pem'), keyFile: '', caFile: '' };
  const options: StartNodeOptions = {
    id: 'a',
    dataDir,
    identity,
    listen: { host: '', port: 0 },
    peers: [],
  };
  const formerPeers = [{ id: 'b', host: '192.0.2.2', port: 7000 }];
  const log = { machine: new OwnershipMachine({ initialVoters: ['a', 'b'] }), hostListeners: [] };
  const group = { voters: [], join: true };
  assert.deepEqual(await optionsToJoinFormerPeers(options), {});
  keepPeersFileUpdated(options, {
    log,
    peers: { list: () => formerPeers },
  } as unknown as SpawnedNode);
  assert.deepEqual(await optionsToJoinFormerPeers(options), { formerPeers, group });
  const moved = { ...options, dataDir: join(dataDir, 'other') };
  const listen = { host: '', port: 7000 };
  assert.deepEqual(await optionsToJoinFormerPeers({ ...moved, listen }), { formerPeers, group });
  assert.deepEqual(
    await optionsToJoinFormerPeers(moved),
    {},
    'a host without a fixed port is a new one',
  );
  writeFileSync(`${identity.certFile}.peers`, '{');
  assert.deepEqual(await optionsToJoinFormerPeers(options), { formerPeers: [], group });
  allowNewCluster(options);
  assert.deepEqual(await optionsToJoinFormerPeers(options), {});
});

test('clusters recovered separately from a common ancestor are recognized as siblings, across any number of recoveries', () => {
  const cluster = (line: string) => ({
    identity: line.slice(-1),
    formerIdentities: [...line.slice(0, -1)],
    directoryId: '',
    starts: [],
  });
  const siblings = ['o', 'oa', 'oab', 'oabc', 'oad', 'oe', 'oef', 'x', 'xy'].filter((line) =>
    areSiblingClusters(cluster('oab'), cluster(line)),
  );
  assert.deepEqual(siblings, ['oad', 'oe', 'oef']);
});

test('a VM process started under another cluster is registered, or killed if this cluster has run that VM elsewhere', () => {
  const log = new OwnershipMachine();
  const verdict = (vm: string) =>
    otherClusterProcessVerdict('c', log.get(vm), log.histories.get(vm));
  const run = { vm: 'web', host: 'a', epoch: 1 };
  log.apply({ type: 'upgrade', host: 'a', identity: 'a'.repeat(32) });
  log.apply({ type: 'register', ...run });
  log.apply({ type: 'ran', ...run, images: [] });
  log.apply({ type: 'unregister', ...run });
  assert.deepEqual([verdict('db'), verdict('web')], ['register', 'kill']);
});
