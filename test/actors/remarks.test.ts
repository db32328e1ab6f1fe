import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HeardRemarks } from '../../src/actors/migration/heard-remarks.ts';
import { addRemarks } from '../../src/actors/migration/wire.ts';
import {
  REMARK_LENGTH_MAX,
  REMARKS_MAX,
  RemarkList,
} from '../../src/protocols/migration/remarks.ts';

function asking(): { heard: HeardRemarks; launch: Readonly<Record<string, unknown>> } {
  const source = new RemarkList();
  source.warn('from the source');
  source.expect('limits', 'its limits', 'refuse');
  source.expect('bitmaps', 'its bitmaps', 'warn');
  return {
    heard: new HeardRemarks(JSON.stringify(source.forLaunch), 'b'),
    launch: source.forLaunch,
  };
}

test('a VM feature that an older destination ignores causes a refusal or a warning, as the source specified', () => {
  const { heard } = asking();
  assert.deepEqual(heard.hear({ prepareReply: {} }), [
    'from the source',
    'the VM loses its bitmaps, because b runs an older release of dwcp',
  ]);
  assert.match(heard.refusal?.message ?? '', /would lose its limits$/);
});

test("a destination's later notes replace its earlier ones, and each warning is reported only once", () => {
  const { heard, launch } = asking();
  const destination = new RemarkList();
  const report = (envelope: Parameters<typeof addRemarks>[0]): readonly string[] => {
    addRemarks(envelope, destination.forReply);
    return heard.hear(envelope);
  };
  destination.honour(launch, ['limits', 'bitmaps', 'unasked']);
  destination.note('vnc', 'display 1');
  assert.deepEqual(report({ prepareReply: {} }), ['from the source']);
  destination.note('vnc', 'display 2');
  destination.warn('from the destination');
  assert.deepEqual(report({ started: {} }), ['from the destination']);
  assert.deepEqual(heard.hear({ resumed: {} }), []);
  assert.deepEqual([heard.notes, heard.honoured], [['display 2'], ['limits', 'bitmaps']]);
  assert.equal(heard.refusal, null);
});

test("a peer's warnings are limited in number and length, and stripped of terminal control characters", () => {
  const heard = new HeardRemarks('{}', 'b');
  const warnings = Array.from({ length: 100 }, (_, n) => `${n}\x1b[2J\n${'x'.repeat(1000)}`);
  heard.hear({ prepareReply: { remarks: { warnings } } });
  assert.equal(heard.warnings.length, REMARKS_MAX);
  assert.equal(heard.warnings.at(-1), 'and 85 more');
  assert.ok(heard.warnings.every((w) => w.length <= REMARK_LENGTH_MAX && /^[ -~]+$/.test(w)));
});
