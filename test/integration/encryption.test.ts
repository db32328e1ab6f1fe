/** How the encryption settings of two local nodes determine whether their link is encrypted. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { pino } from 'pino';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import { type IdentityFiles, saveNodeIdentity } from '../../src/identity/files.ts';
import {
  type DwcpNode,
  type MigrationReceipt,
  memoryGuest,
  type StartNodeOptions,
  startNode,
} from '../../src/index.ts';
import { until } from '../util/until.ts';

type Trust = Pick<StartNodeOptions, 'encryption' | 'cipher'> & {
  readonly trustedNetwork?: boolean;
};

const NOWHERE = { host: '127.0.0.1', port: 1 };
let directory = '';
let identities: Readonly<Record<'a' | 'b', IdentityFiles>>;
let run = 0;

before(async () => {
  directory = mkdtempSync(join(tmpdir(), 'dwcp-encryption-'));
  const authority = await createAuthority();
  const keys = async (id: string): Promise<IdentityFiles> =>
    saveNodeIdentity(join(directory, id), await issueNodeIdentity(authority, id));
  identities = { a: await keys('a'), b: await keys('b') };
});

after(() => rmSync(directory, { recursive: true, force: true }));

interface Two {
  readonly a: DwcpNode;
  readonly b: DwcpNode;
  /** The log lines of both nodes. */
  readonly logged: readonly string[];
  stop(): Promise<void>;
}

async function two(ofA: Trust, ofB: Trust): Promise<Two> {
  run += 1;
  const logged: string[] = [];
  const logger = pino({ level: 'warn' }, { write: (line: string) => logged.push(line) });
  const start = (id: 'a' | 'b', peer: string, at: typeof NOWHERE, trust: Trust) => {
    const { trustedNetwork, ...rest } = trust;
    return startNode({
      id,
      identity: identities[id],
      listen: { host: '127.0.0.1', port: 0 },
      logger,
      ...rest,
      peers: [{ id: peer, ...at, trustedNetwork }],
      dataDir: join(directory, `${id}-${run}`),
    });
  };
  const b = await start('b', 'a', NOWHERE, ofB);
  const a = await start('a', 'b', { host: '127.0.0.1', port: b.address.controlPort }, ofA);
  const stop = async (): Promise<void> => {
    for (const node of [a, b]) {
      for (const { pid } of node.guests()) process.kill(pid, 'SIGKILL');
      await node.stop();
    }
  };
  return { a, b, logged, stop };
}

async function runMigration({ a, b }: Two): Promise<MigrationReceipt> {
  await until(() => [a, b].every((node) => node.peers()[0]?.connected === true), 'the link stands');
  await until(() => a.group().leader !== null, 'the group has a leader');
  const name = `vm${run}`;
  await a.adopt(memoryGuest({ name, memoryBytes: 16 * 2 ** 20, dirtyBytesPerSec: 2 ** 20 }));
  return a.migrate(name, { to: 'b' }).done;
}

function underway({ a, b }: Two): unknown[] {
  return [a, b].map((node) => node.peers()[0]?.encryption);
}

/** Encryption as both nodes report it, and how often they warned that there is none. */
const CASES: readonly (readonly [string, Trust, Trust, string, number])[] = [
  ['neither host configures encryption', {}, {}, 'aes-128-gcm', 0],
  ['only one host turns encryption off', { encryption: 'off' }, {}, 'aes-128-gcm', 1],
  [
    'one host asks for AES-256 and the other trusts the network to that peer',
    { trustedNetwork: true },
    { cipher: 'aes-256-gcm' },
    'aes-256-gcm',
    1,
  ],
  [
    'a per-peer setting overrides the host-wide encryption off',
    { encryption: 'off', trustedNetwork: false },
    { encryption: 'off' },
    'aes-128-gcm',
    1,
  ],
  ['both hosts trust the network', { encryption: 'off' }, { trustedNetwork: true }, 'off', 2],
];

for (const [what, ofA, ofB, wanted, warnings] of CASES) {
  test(`when ${what}, a VM migrates with encryption ${wanted}, and both hosts report that`, async () => {
    const nodes = await two(ofA, ofB);
    try {
      const receipt = await runMigration(nodes);
      assert.equal(receipt.verified, true);
      assert.deepEqual(underway(nodes), [wanted, wanted]);
      for (const node of [nodes.a, nodes.b]) {
        const [peer] = node.peers();
        assert.deepEqual(
          [peer?.framesForged, peer?.framesReplayed, peer?.chunksCorrupt],
          [0, 0, 0],
        );
      }
      const told = nodes.logged.filter((line) => line.includes('VM memory travels unencrypted'));
      assert.equal(told.length, warnings);
    } finally {
      await nodes.stop();
    }
  });
}
