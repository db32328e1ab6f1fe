import assert from 'node:assert/strict';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { checkEvidence, evidenceDocument } from '../../src/actors/pbft/evidence.ts';
import type { Evidence } from '../../src/actors/pbft/options.ts';
import { startPbft } from '../../src/actors/pbft/start.ts';
import { equivocator } from '../../src/cli/demo/equivocator.ts';
import { createAuthority } from '../../src/identity/authority.ts';
import type { OwnershipAnswer, OwnershipCommand } from '../../src/ports/ownership/types.ts';
import { AuthorCheckingApplication } from '../../src/protocols/ownership/author-check.ts';
import { decodeAnswer, encodeCommand } from '../../src/protocols/ownership/codec.ts';
import { OwnershipMachine } from '../../src/protocols/ownership/machine.ts';
import { realGroup } from './real-group.ts';

const NAMES = ['a', 'b', 'c', 'd'];
const LINEARIZABLE = { kind: 'linearizable' } as const;
const TIMEOUT_MS = 20_000;

describe('four PBFT replicas over TLS links, with their logs in files', () => {
  const machines = new Map<string, OwnershipMachine>();
  const { placeOf, memberOf, start, stop } = realGroup(NAMES, (name, place) => {
    const machine = new OwnershipMachine({ engine: 'pbft', initialVoters: NAMES });
    machines.set(name, machine);
    return startPbft({ ...place, application: new AuthorCheckingApplication(machine) });
  });

  async function propose(name: string, command: OwnershipCommand): Promise<OwnershipAnswer> {
    const answer = await memberOf(name).propose(encodeCommand(command), TIMEOUT_MS);
    const decoded = decodeAnswer(answer);
    assert.ok(decoded);
    return decoded;
  }

  it("agree on a VM's owner, and refuse a command made in another host's name", async () => {
    assert.ok((await propose('a', { type: 'register', vm: 'vm1', host: 'a' })).ok);
    const lie = await propose('b', { type: 'unregister', vm: 'vm1', host: 'a', epoch: 1 });
    assert.deepEqual(lie.ok ? null : lie.code, 'otherOwner');
    const claim = { type: 'claim', vm: 'vm1', epoch: 1, host: 'b', operator: 'b' } as const;
    assert.equal((await propose('b', claim)).ok, false);
    await memberOf('d').read(LINEARIZABLE, TIMEOUT_MS);
    assert.equal(machines.get('d')?.get('vm1')?.owner, 'a');
  });

  it('keep committing without their primary, which catches up when it returns', async () => {
    const primary = (await memberOf('b').status()).leader ?? '';
    await stop(primary);
    const other = NAMES.find((name) => name !== primary) ?? '';
    assert.ok((await propose(other, { type: 'register', vm: 'vm2', host: other })).ok);
    assert.notEqual((await memberOf(other).status()).leader, primary);
    await start(primary);
    await memberOf(primary).read(LINEARIZABLE, TIMEOUT_MS);
    assert.equal(machines.get(primary)?.get('vm2')?.owner, other);
    assert.equal(machines.get(primary)?.get('vm1')?.owner, 'a');
  });

  it('refuse a command too large for a batch, and keep working', async () => {
    const member = memberOf('c');
    await assert.rejects(member.propose(new Uint8Array(600_000), null), { code: 'ERR_DWCP_LIMIT' });
    await member.read(LINEARIZABLE, TIMEOUT_MS);
  });

  it('halt a host that lost its log but kept its key, with a hint on how to add it again', async () => {
    // With c stopped, a and b need d's votes for a quorum.
    await stop('c');
    for (const name of ['a', 'b']) await memberOf(name).read(LINEARIZABLE, TIMEOUT_MS);
    await stop('d');
    await rm(join(placeOf('d').dataDir, 'pbft'), { recursive: true });
    await start('d');
    await assert.rejects(propose('d', { type: 'register', vm: 'vm3', host: 'd' }), {
      code: 'ERR_DWCP_STORAGE',
      message: /is an old copy/,
      hint: /dwcp group add d/,
    });
  });
});

describe('four PBFT replicas, one of which equivocates', () => {
  const found: Evidence[] = [];
  const { placeOf, memberOf } = realGroup(NAMES, (name, place) =>
    startPbft({
      ...place,
      application: new AuthorCheckingApplication(
        new OwnershipMachine({ engine: 'pbft', initialVoters: NAMES }),
      ),
      ...(name === 'a' ? { tamper: equivocator('g', 1, ['b']) } : {}),
      onEvidence: (evidence) => found.push(evidence),
    }),
  );

  it('convict the equivocating replica with evidence that a third party can verify', async () => {
    const { authorityPem } = placeOf('c').identity;
    const command = encodeCommand({ type: 'register', vm: 'vm1', host: 'c' });
    const answer = decodeAnswer(await memberOf('c').propose(command, TIMEOUT_MS));
    assert.equal(answer?.vm?.owner, 'c');
    while (found.length < 3) await memberOf('c').read(LINEARIZABLE, TIMEOUT_MS);
    for (const evidence of found) {
      const text = JSON.stringify(evidenceDocument(evidence));
      assert.equal(checkEvidence(text, authorityPem).accused, 'a');
      assert.throws(() =>
        checkEvidence(text.replace('"accused":"a"', '"accused":"b"'), authorityPem),
      );
    }
    const [first] = found;
    assert.ok(first);
    const { certificatePem } = await createAuthority();
    const text = JSON.stringify(evidenceDocument(first));
    assert.throws(() => checkEvidence(text, certificatePem), { code: 'ERR_DWCP_IDENTITY' });
  });
});
