/** Reasons to refuse a migration that neither the source nor the destination QEMU would report. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dwcp } from '#wire';
import { encodeMessage } from '../../../src/actors/migration/wire.ts';
import type { DryRunMessage } from '../../../src/actors/node/messages.ts';
import { DryRuns } from '../../../src/actors/node/migrations/dry-run.ts';
import { NodeView } from '../../../src/actors/view/view.ts';
import { EMPTY_LAUNCH } from '../../../src/ports/vmm/launch-data.ts';
import { type Completion, DwcpError, type Outcome, succeeded } from '../../../src/util/errors.ts';
import { asReceived } from '../../../src/util/protobuf.ts';

/** Checks a migration from a to b that the guest and the destination accept. Returns the error code, or `ok`. */
function check(logged: object, view = new NodeView()): string {
  const guest = {
    description: {
      kind: 'memory',
      name: 'vm',
      memoryBytes: 4096,
      machine: {},
      launch: EMPTY_LAUNCH,
    },
    preflight: (_: unknown, done: Completion<void>) => done(succeeded(undefined)),
    workload: (done: Completion<null>) => done(succeeded(null)),
  };
  const ownership = { get: () => logged, group: () => ({ leader: 'a', problem: null }) };
  const runs = new DryRuns(
    { id: 'a', view, ownership } as never,
    {
      guests: { get: () => ({ guest }) },
      links: { send: () => {} },
      admission: {
        refusalToSend: () => null,
        isFull: () => false,
        ifRulesAllow: <Done>(_: unknown, done: Done, proceed: (done: Done) => void) =>
          proceed(done),
      },
    } as never,
  );
  const context = {
    nowUs: () => 0,
    setTimer: () => {},
    cancelTimer: () => {},
    effect: (run: () => void) => run(),
    completion: (wrap: (outcome: unknown) => DryRunMessage) => (outcome: unknown) =>
      runs.receive(wrap(outcome), context as never),
  };
  let result = 'unanswered';
  const done = (outcome: Outcome<unknown>): void => {
    result = outcome.ok ? 'ok' : outcome.error.code;
  };
  const command = { guestName: 'vm', options: { to: 'b' }, linkBytesPerSec: 0, done };
  runs.receive({ type: 'dryRun', id: 'd1', step: 'begin', ...command }, context as never);
  const accepted = encodeMessage('d1', { type: 'prepareReply', outcome: succeeded({}) });
  runs.onReply('b', 'd1', asReceived(dwcp.Envelope, accepted), context as never);
  return result;
}

const OURS = { owner: 'a', migration: null };

test("a dry run fails if the cluster's log shows another owner or a migration in progress", () => {
  assert.equal(check(OURS), 'ok');
  assert.equal(check({ ...OURS, owner: 'c' }), 'ERR_DWCP_NOT_OWNER');
  assert.equal(check({ ...OURS, migration: { migrationId: 'm1' } }), 'ERR_DWCP_GUEST_STATE');
});

test('a dry run fails while the data connections to the destination are blocked', () => {
  const view = new NodeView();
  view.linkProblemByPeer.set('b', new DwcpError('ERR_DWCP_PEER_UNREACHABLE', 'no bulk stream'));
  assert.equal(check(OURS, view), 'ERR_DWCP_PEER_UNREACHABLE');
});
