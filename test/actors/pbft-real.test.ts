import assert from 'node:assert/strict';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { checkEvidence, evidenceDocument } from '../../src/actors/pbft/evidence.ts';
import type { Evidence } from '../../src/actors/pbft/options.ts';
import { startPbft } from '../../src/actors/pbft/start.ts';
import type { StandaloneMember } from '../../src/actors/standalone.ts';
import { equivocator } from '../../src/cli/demo/equivocator.ts';
import { freePort } from '../../src/cli/demo/free-ports.ts';
import { type Authority, createAuthority, issueNode } from '../../src/identity/authority.ts';
import { OwnWord } from '../../src/protocols/consensus/own-word.ts';
import { decodeAnswer, encodeCommand } from '../../src/protocols/ownership/codec.ts';
import { OwnershipMachine } from '../../src/protocols/ownership/machine.ts';
import type { OwnershipAnswer, OwnershipCommand } from '../../src/protocols/ownership/types.ts';

const NAMES = ['a', 'b', 'c', 'd'];
const LINEARIZABLE = { kind: 'linearizable' } as const;
const PATIENCE_MS = 20_000;

describe('four hosts that do not trust each other, over TLS links, with their logs in files', () => {
  const running = new Map<string, StandaloneMember>();
  const machines = new Map<string, OwnershipMachine>();
  const ports = new Map<string, number>();
  let authority: Authority;
  let directory: string;

  before(async () => {
    authority = await createAuthority();
    directory = await mkdtemp(join(tmpdir(), 'dwcp-pbft-'));
    for (const name of NAMES) ports.set(name, await freePort());
    await Promise.all(NAMES.map((name) => start(name)));
  });

  after(async () => {
    await Promise.all([...running.values()].map((member) => member.stop()));
    await rm(directory, { recursive: true });
  });

  async function start(name: string): Promise<void> {
    const machine = new OwnershipMachine({ engine: 'pbft', founders: NAMES });
    machines.set(name, machine);
    const at = (id: string) => ({ host: '127.0.0.1', port: ports.get(id) ?? 0 });
    const member = await startPbft({
      group: 'g',
      application: new OwnWord(machine),
      dataDir: join(directory, name),
      listen: at(name),
      identity: await issueNode(authority, name),
      peers: NAMES.filter((id) => id !== name).map((id) => ({ id, address: at(id) })),
    });
    running.set(name, member);
  }

  async function propose(name: string, command: OwnershipCommand): Promise<OwnershipAnswer> {
    const answer = await running.get(name)?.propose(encodeCommand(command), PATIENCE_MS);
    const decoded = decodeAnswer(answer ?? new Uint8Array());
    assert.ok(decoded);
    return decoded;
  }

  it('agree on who owns a VM, and nobody speaks for another', async () => {
    assert.ok((await propose('a', { type: 'register', vm: 'vm1', host: 'a' })).ok);
    const lie = await propose('b', { type: 'unregister', vm: 'vm1', host: 'a', epoch: 1 });
    assert.deepEqual(lie.ok ? null : lie.code, 'otherOwner');
    const claim = { type: 'claim', vm: 'vm1', epoch: 1, host: 'b', operator: 'b' } as const;
    assert.equal((await propose('b', claim)).ok, false);
    await running.get('d')?.read(LINEARIZABLE, PATIENCE_MS);
    assert.equal(machines.get('d')?.get('vm1')?.owner, 'a');
  });

  it('go on without their primary, which has everything when it is back', async () => {
    const primary = (await running.get('b')?.status())?.leader ?? '';
    await running.get(primary)?.stop();
    running.delete(primary);
    const other = NAMES.find((name) => name !== primary) ?? '';
    assert.ok((await propose(other, { type: 'register', vm: 'vm2', host: other })).ok);
    assert.notEqual((await running.get(other)?.status())?.leader, primary);
    await start(primary);
    await running.get(primary)?.read(LINEARIZABLE, PATIENCE_MS);
    assert.equal(machines.get(primary)?.get('vm2')?.owner, other);
    assert.equal(machines.get(primary)?.get('vm1')?.owner, 'a');
  });

  it('refuse a command that no batch holds, and go on', async () => {
    const member = running.get('c') ?? assert.fail();
    await assert.rejects(member.propose(new Uint8Array(600_000), null), { code: 'ERR_DWCP_LIMIT' });
    await member.read(LINEARIZABLE, PATIENCE_MS);
  });

  it('stop a host that lost its log and kept its key, and say how it comes back', async () => {
    // Without c, both others need the votes of d.
    await running.get('c')?.stop();
    for (const name of ['a', 'b']) await running.get(name)?.read(LINEARIZABLE, PATIENCE_MS);
    await running.get('d')?.stop();
    await rm(join(directory, 'd', 'pbft'), { recursive: true });
    await start('d');
    await assert.rejects(propose('d', { type: 'register', vm: 'vm3', host: 'd' }), {
      code: 'ERR_DWCP_STORAGE',
      message: /is an old copy/,
      hint: /dwcp group add d/,
    });
  });
});

describe('four hosts, one of which lies', () => {
  it('convict it, and a third party can check why', async () => {
    const authority = await createAuthority();
    const directory = await mkdtemp(join(tmpdir(), 'dwcp-liar-'));
    const ports = new Map<string, number>();
    for (const name of NAMES) ports.set(name, await freePort());
    const at = (id: string) => ({ host: '127.0.0.1', port: ports.get(id) ?? 0 });
    const found: Evidence[] = [];
    const members = await Promise.all(
      NAMES.map(async (name) =>
        startPbft({
          group: 'g',
          application: new OwnWord(new OwnershipMachine({ engine: 'pbft', founders: NAMES })),
          dataDir: join(directory, name),
          listen: at(name),
          identity: await issueNode(authority, name),
          peers: NAMES.filter((id) => id !== name).map((id) => ({ id, address: at(id) })),
          ...(name === 'a' ? { tamper: equivocator('g', 1, ['b']) } : {}),
          onEvidence: (evidence) => found.push(evidence),
        }),
      ),
    );
    try {
      const command = encodeCommand({ type: 'register', vm: 'vm1', host: 'c' });
      const answer = decodeAnswer((await members[2]?.propose(command, PATIENCE_MS)) as Uint8Array);
      assert.equal(answer?.vm?.owner, 'c');
      while (found.length < 3) await members[2]?.read(LINEARIZABLE, PATIENCE_MS);
      for (const evidence of found) {
        const text = JSON.stringify(evidenceDocument(evidence));
        assert.equal(checkEvidence(text, authority.certificatePem).accused, 'a');
        assert.throws(() =>
          checkEvidence(text.replace('"accused":"a"', '"accused":"b"'), authority.certificatePem),
        );
      }
      const [first] = found;
      assert.ok(first);
      const { certificatePem } = await createAuthority();
      const text = JSON.stringify(evidenceDocument(first));
      assert.throws(() => checkEvidence(text, certificatePem), { code: 'ERR_DWCP_IDENTITY' });
    } finally {
      await Promise.all(members.map((member) => member.stop()));
      await rm(directory, { recursive: true });
    }
  });
});
