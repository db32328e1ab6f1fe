/** Checks package exports that programs of 0.4.0 use, and an embedding example that they may follow. */
import assert from 'node:assert/strict';
import { test } from 'node:test';

const EXPORTS = {
  dwcp: [
    ...['DwcpError', 'defineActor', 'libvirtGuest', 'memoryGuest', 'qemuGuest', 'startAgent'],
    'startNode',
  ],
  'dwcp/crdt': ['createReplica'],
  'dwcp/raft': [
    ...['EMPTY_CONFIGURATION', 'isJoint', 'votersOnly', 'changeConfiguration', 'describe'],
    ...['founder', 'joiner', 'committedIndex', 'voteResult', 'createRaft', 'SessionMachine'],
    ...['decodeSessionCommand', 'encodeSessionCommand'],
  ],
  'dwcp/sim': [
    ...['arbitraries', 'drawPlan', 'checkers', 'checkLinearizability', 'models', 'checkOwnership'],
    ...['checkDeterminism', 'parseReplay', 'recordReplay', 'runReplay', 'shrink', 'simulate'],
    ...['installTripwires', 'TripwireError', 'withTripwires', 'calmPlan', 'faultCount'],
    ...['faultKinds', 'World', 'shrinkCluster', 'simulateCluster', 'writeReplay'],
  ],
} as const;

for (const [name, wanted] of Object.entries(EXPORTS)) {
  test(`${name} still has all exports of 0.4.0`, async () => {
    const module = (await import(name)) as Record<string, unknown>;
    assert.deepEqual(
      wanted.filter((each) => module[each] === undefined),
      [],
    );
  });
}

test('a single-node Raft cluster commits a proposal', async () => {
  const { createRaft, founder } = await import('dwcp/raft');
  type Input = Parameters<ReturnType<typeof createRaft>['step']>[0];
  const raft = createRaft({ id: 1, restored: founder([1]), random: { below: () => 0 } });
  const data = Buffer.from('hello');
  const inputs: Omit<Input, 'nowUs'>[] = [
    { type: 'start' },
    { type: 'campaign' },
    { type: 'propose', commands: [{ requestId: 1, data }] } as Omit<Input, 'nowUs'>,
  ];
  const applied: unknown[] = [];
  for (let nowUs = 0; inputs.length > 0; nowUs += 1) {
    for (const effect of raft.step({ ...inputs.shift(), nowUs } as Input)) {
      if (effect.type === 'persist') {
        inputs.unshift({ type: 'persisted', token: effect.token } as Omit<Input, 'nowUs'>);
      }
      if (effect.type === 'apply') applied.push(...effect.entries);
    }
  }
  assert.deepEqual(applied, [
    { kind: 'noop', index: 1, term: 1 },
    { kind: 'command', index: 2, term: 1, data },
  ]);
});
