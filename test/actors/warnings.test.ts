import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ReceivedWarnings } from '../../src/actors/migration/received-warnings.ts';
import { attachWarningsToReply } from '../../src/actors/migration/wire.ts';
import {
  WARNING_LENGTH_MAX,
  WARNINGS_MAX,
  WarningCollector,
} from '../../src/protocols/migration/warnings.ts';

function asking(): { reports: ReceivedWarnings; launch: Readonly<Record<string, unknown>> } {
  const source = new WarningCollector();
  source.warn('from the source');
  source.expectDestinationSupport('limits', 'its limits', 'refuse');
  source.expectDestinationSupport('bitmaps', 'its bitmaps', 'warn');
  return {
    reports: new ReceivedWarnings(JSON.stringify(source.fieldsForLaunchData), 'b'),
    launch: source.fieldsForLaunchData,
  };
}

test('if an older destination would drop a VM feature, the source refuses or warns, depending on the feature', () => {
  const { reports } = asking();
  assert.deepEqual(reports.receiveReport({ prepareReply: {} }), [
    'from the source',
    'the VM loses its bitmaps, because b runs an older release of dwcp',
  ]);
  assert.match(reports.refusal?.message ?? '', /would lose its limits$/);
});

test("the source keeps only the destination's latest note on a topic, and reports each migration warning once", () => {
  const { reports, launch } = asking();
  const destination = new WarningCollector();
  const report = (envelope: Parameters<typeof attachWarningsToReply>[0]): readonly string[] => {
    attachWarningsToReply(envelope, destination.warningsForSource);
    return reports.receiveReport(envelope);
  };
  destination.confirmSupportedRequirements(launch, ['limits', 'bitmaps', 'unasked']);
  destination.setResultNote('vnc', 'display 1');
  assert.deepEqual(report({ prepareReply: {} }), ['from the source']);
  destination.setResultNote('vnc', 'display 2');
  destination.warn('from the destination');
  assert.deepEqual(report({ started: {} }), ['from the destination']);
  assert.deepEqual(reports.receiveReport({ resumed: {} }), []);
  assert.deepEqual([reports.notes, reports.honoured], [['display 2'], ['limits', 'bitmaps']]);
  assert.equal(reports.refusal, null);
});

test("a peer's warnings are limited in number and length, and stripped of terminal control characters", () => {
  const received = new ReceivedWarnings('{}', 'b');
  const warnings = Array.from({ length: 100 }, (_, n) => `${n}\x1b[2J\n${'x'.repeat(1000)}`);
  received.receiveReport({ prepareReply: { remarks: { warnings } } });
  assert.equal(received.warnings.length, WARNINGS_MAX);
  assert.equal(received.warnings.at(-1), 'and 85 more');
  assert.ok(received.warnings.every((w) => w.length <= WARNING_LENGTH_MAX && /^[ -~]+$/.test(w)));
});
