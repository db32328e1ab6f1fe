/** The step in which the embedder's program prepares for a VM, in a failover and in a claim. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Claim, type ClaimInput, type ClaimRequest } from '../../../src/protocols/vms/claim.ts';
import { Failover } from '../../../src/protocols/vms/failover.ts';
import { embedderRefusalError } from '../../../src/protocols/vms/preparation.ts';
import type { VmInput } from '../../../src/protocols/vms/procedure.ts';
import { Takeover } from '../../../src/protocols/vms/takeover.ts';
import { DwcpError, failed, succeeded } from '../../../src/util/errors.ts';
import { ADMITTED, BEGIN, DONE, Scene, steps, surveyed } from './scene.ts';

const REFUSAL = embedderRefusalError('v', 'a', 'no uplink');
const REFUSED: VmInput = { type: 'failed', error: REFUSAL };
const FENCED: VmInput = { type: 'fenced', proof: { owner: 'b', epoch: 1, bootCount: undefined } };

function preparing(scene: Scene): Takeover {
  const takeover = new Takeover('v', { ...scene.known, needsPreparation: () => true });
  const before = ['catchUp', 'check', 'fenceOwner', 'prepare'];
  assert.deepEqual(steps(takeover, BEGIN, DONE, DONE, FENCED), before);
  return takeover;
}

test('a failover target claims the VM only if its preparation hook accepts it and the owner stays off', () => {
  assert.deepEqual(steps(preparing(new Scene()), DONE), ['claim']);
  assert.deepEqual(steps(preparing(new Scene()), REFUSED), [REFUSAL.code]);
  const scene = new Scene();
  const takeover = preparing(scene);
  scene.restartAgent('b');
  assert.deepEqual(steps(takeover, DONE), ['ERR_DWCP_NOT_OWNER']);
});

test('a failover tries the next host after a preparation hook refuses, but not after another error with the same code', () => {
  const after = (failure: VmInput): readonly string[] => {
    const inputs = [BEGIN, surveyed({ a: [], c: [] }), ADMITTED, failure];
    return steps(new Failover('v', new Scene().known), ...inputs).slice(2);
  };
  assert.deepEqual(after(REFUSED), ['inherit a', 'admit c']);
  const error = new DwcpError(REFUSAL.code, 'its QEMU is too old');
  assert.deepEqual(after({ type: 'failed', error }), ['inherit a', REFUSAL.code]);
});

test('a claim that may resume a frozen copy is proposed only after the preparation hook has accepted', () => {
  const claim = (
    choice: ClaimRequest['frozenCopyChoice'],
    ...inputs: ClaimInput[]
  ): readonly string[] => {
    const by = { type: 'migrated', migrationId: 'm', from: 'a' } as const;
    const entry = { ...(new Scene().log.get('v') ?? assert.fail()), by };
    const core = new Claim(
      {
        vm: 'v',
        operator: 'ann',
        from: null,
        frozenCopyChoice: choice,
        unlessStopped: false,
        linkDownDeadlineUs: 10,
      },
      {
        self: 'a',
        isHostReachable: () => false,
        entry: () => entry,
        history: () => null,
        isStopping: () => false,
        guest: () => ({ migrationId: 'm' }),
        unresponsivePid: () => undefined,
        source: () => ({ migrationId: 'm', copy: 'unknown' }),
        needsPreparation: () => true,
      },
    );
    return inputs.map((input) => String(core.step(input).map(({ type }) => type)));
  };
  const review = { type: 'review', nowUs: 0 } as const;
  const accepted = { type: 'prepared', outcome: succeeded(undefined), nowUs: 20 } as const;
  assert.deepEqual(claim(null, review, review, accepted), ['prepare', '', 'propose']);
  const refused = { ...accepted, outcome: failed<void>(REFUSAL) };
  assert.deepEqual(claim('resume', review, refused), ['prepare', 'finish']);
  assert.deepEqual(claim('discard', review), ['discardCopy,propose']);
});
