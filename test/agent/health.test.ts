import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Subject } from 'rxjs';
import { decodeReport, encodeReport } from '../../src/actors/sync/record-wire.ts';
import { healthOf } from '../../src/agent/health.ts';
import { logQuorumChanges } from '../../src/agent/log/quorum.ts';
import { startMetricsServer } from '../../src/agent/metrics-server.ts';
import { WebUiAccess } from '../../src/agent/web-ui/access.ts';
import type { NodeEvent } from '../../src/api.ts';
import { refuseMisspelledOptions } from '../../src/hypervisors/qemu/misspelled.ts';
import type { HostReport } from '../../src/ports/group/host-record.ts';
import { FakeNode } from './fake-node.ts';

test('/ready returns 503 without a quorum, while /health still returns 200', async (t) => {
  const node = new FakeNode();
  const server = await startMetricsServer(node, { host: '127.0.0.1', port: 0 });
  t.after(() => server.close());
  const statusOf = async (path: string) =>
    (await fetch(`http://127.0.0.1:${server.port}${path}`)).status;
  assert.equal(await statusOf('/ready'), 200);
  node.groupView = { ...node.groupView, leader: null };
  assert.deepEqual([await statusOf('/ready'), await statusOf('/health')], [503, 200]);
});

test("health reports another host's paused VM and kept copy as problems, with their commands", () => {
  const node = new FakeNode();
  node.peerList = [];
  const report = decodeReport(
    encodeReport({
      ...decodeReport(new Uint8Array()),
      vmProblems: [
        { vm: 'db', cause: 'arrivedDifferent' },
        { vm: 'a\nb', cause: 'ioError' },
        { vm: 'web', cause: 'keptCopy' },
      ],
    } as HostReport),
  );
  const record = { ...(report ?? assert.fail()), ageMs: 0, isStale: false };
  const [member = assert.fail()] = node.groupMembers();
  node.groupMembers = () => [{ ...member, host: 'b', record }];
  const [paused = '', kept = '', ...others] = healthOf(node).problems;
  assert.match(paused, /^"db" is paused on b.*dwcp vm resolve db --resume$/);
  assert.match(kept, /^b keeps a frozen copy of "web".*dwcp vm resolve web --discard-copy$/);
  assert.deepEqual(others, []);
});

test('health reports a dead host as a problem unless it is drained and empty, and warns about a two-voter cluster', () => {
  const node = new FakeNode();
  node.peerList = [];
  assert.match(healthOf(node).problems.join(), /^d is unreachable/);
  const members = node.groupMembers();
  node.groupMembers = () => members.map((each) => ({ ...each, isDrained: true }));
  node.groupView = { ...node.groupView, voters: ['a', 'b'] };
  const { problems, warnings } = healthOf(node);
  assert.deepEqual(problems, []);
  assert.match(
    warnings.join('\n'),
    /two voters.*\na is drained but still has VMs.*\nd is drained;/,
  );
});

test('each VM of an unreachable host is a problem, unless it is already listed as waiting', () => {
  const waitingVms = () => [{ vm: 'web', waitsFor: 'it is failing over' }];
  const node = Object.assign(new FakeNode(), { waitingVms });
  const [member = assert.fail()] = node.groupMembers();
  node.groupMembers = () => [{ ...member, host: 'b', connected: false, vms: ['db', 'web'] }];
  assert.match(
    healthOf(node).problems.join('\n'),
    /\nweb should run.*\n.*"db" is unknown.*vm claim db --host-is-fenced$/,
  );
});

test('a distrusted fence device is a problem, but leaves the host ready', () => {
  const node = Object.assign(new FakeNode(), { fencingProblems: () => ['a will not fence b'] });
  const { problems, isReady } = healthOf(node);
  assert.deepEqual([problems[0], isReady], ['a will not fence b', true]);
});

test('a lost quorum is logged once, and a brief election is not logged', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const events$ = new Subject<NodeEvent>();
  const lines: string[] = [];
  const logger = { warn: () => lines.push('lost'), info: () => lines.push('back') };
  t.after(logQuorumChanges(Object.assign(new FakeNode(), { events$ }), logger, 3_000));
  for (const leaderlessMs of [9_000, 600_000]) {
    events$.next({ type: 'leader', leader: null, term: 1 });
    t.mock.timers.tick(leaderlessMs);
    events$.next({ type: 'leader', leader: 'b', term: 2 });
  }
  assert.deepEqual(lines, ['lost', 'back']);
});

test('a leader that keeps changing is logged once in five minutes, and rare elections never', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const events$ = new Subject<NodeEvent>();
  const warn = t.mock.fn();
  t.after(
    logQuorumChanges(Object.assign(new FakeNode(), { events$ }), { warn, info: warn }, 1_000),
  );
  const warningsAfterElections = (count: number, everyMs: number): number => {
    for (let term = 0; term < count; term += 1) {
      events$.next({ type: 'leader', leader: term % 2 ? 'a' : 'b', term });
      t.mock.timers.tick(everyMs);
    }
    return warn.mock.callCount();
  };
  assert.equal(warningsAfterElections(21, 120_000), 0);
  assert.equal(warningsAfterElections(30, 10_000), 1);
});

test("a web UI session ends when its operator's certificate is revoked", () => {
  let isRevoked = false;
  const access = new WebUiAccess();
  const session = access.redeemLoginSecret(access.createLoginSecret('ann', () => isRevoked)) ?? '';
  assert.equal(access.operatorOf(session), 'ann');
  isRevoked = true;
  assert.equal(access.operatorOf(session), null);
});

test('a near misspelling of a QEMU option is refused with a suggestion, and other unknown options are accepted', () => {
  assert.throws(() => refuseMisspelledOptions(['-dispaly', 'none']), {
    hint: 'Did you mean -display?',
  });
  refuseMisspelledOptions(['-display', 'none', '-no-hpet', '-no-acpi', '-of-tomorrow', 'x']);
});

test('a link without a data connection is a problem, but leaves the host ready', () => {
  const { problems, isReady } = healthOf(new FakeNode());
  assert.deepEqual([problems.at(-1), isReady], ['no bulk stream. Open it.', true]);
});

test("another host's almost full disk is a warning, and its full disk a problem", () => {
  const node = new FakeNode();
  const [member = assert.fail()] = node.groupMembers();
  for (const [spaceShortage, list] of [
    ['low', 'warnings'],
    ['full', 'problems'],
  ] as const) {
    const sent = encodeReport({ ...decodeReport(new Uint8Array()), spaceShortage } as HostReport);
    const record = { ...(decodeReport(sent) ?? assert.fail()), ageMs: 0, isStale: false };
    node.groupMembers = () => [{ ...member, host: 'b', record }];
    assert.match(healthOf(node)[list].join(), /disk of b's data directory .* free some space on b/);
  }
});
