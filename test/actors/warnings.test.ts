import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dwcp } from '#wire';
import { ReceivedWarnings } from '../../src/actors/migration/received-warnings.ts';
import { attachWarningsToReply } from '../../src/actors/migration/wire.ts';
import { EMPTY_LAUNCH } from '../../src/ports/vmm/launch-data.ts';
import {
  WARNING_LENGTH_MAX,
  WARNINGS_MAX,
  WarningCollector,
} from '../../src/protocols/migration/warnings.ts';
import { asReceived } from '../../src/util/protobuf.ts';

test("the source keeps only the destination's latest note on a topic, and reports each migration warning once", () => {
  const source = new WarningCollector();
  source.warn('from the source');
  const reports = new ReceivedWarnings({ ...EMPTY_LAUNCH, warnings: source.warningsForLaunch });
  const destination = new WarningCollector();
  const report = (envelope: Parameters<typeof attachWarningsToReply>[0]): readonly string[] => {
    attachWarningsToReply(envelope, destination.warningsForSource);
    return reports.receiveReport(asReceived(dwcp.Envelope, envelope));
  };
  destination.setResultNote('vnc', 'display 1');
  assert.deepEqual(report({ prepareReply: {} }), ['from the source']);
  destination.setResultNote('vnc', 'display 2');
  destination.warn('from the destination');
  assert.deepEqual(report({ started: {} }), ['from the destination']);
  assert.deepEqual(reports.receiveReport(asReceived(dwcp.Envelope, { resumed: {} })), []);
  assert.deepEqual(reports.notes, ['display 2']);
});

test("a peer's warnings are limited in number and length, and stripped of terminal control characters", () => {
  const received = new ReceivedWarnings(EMPTY_LAUNCH);
  const warnings = Array.from({ length: 100 }, (_, n) => `${n}\x1b[2J\n${'x'.repeat(1000)}`);
  received.receiveReport(asReceived(dwcp.Envelope, { prepareReply: { remarks: { warnings } } }));
  assert.equal(received.warnings.length, WARNINGS_MAX);
  assert.equal(received.warnings.at(-1), 'and 85 more');
  assert.ok(received.warnings.every((w) => w.length <= WARNING_LENGTH_MAX && /^[ -~]+$/.test(w)));
});
