import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseMsUntilDeadline } from '../../src/cli/deadline.ts';

const NOW = new Date(2027, 0, 12, 17, 30);

test('a deadline is parsed from a time of day (its next occurrence), a duration or a date', () => {
  const minutes = { '18:00': 30, '6:00': 750, '90s': 1.5, '1h 30min': 90, '2027-01-12T19:00': 90 };
  for (const [text, expected] of Object.entries(minutes)) {
    assert.equal(parseMsUntilDeadline(text, NOW), expected * 60_000, text);
  }
});

test('a bare number, a past time and malformed text are refused as deadlines', () => {
  for (const text of ['', '18', '25:00', '0s', '-5m', 'soon', '2020-01-01T00:00']) {
    assert.throws(() => parseMsUntilDeadline(text, NOW), { code: 'ERR_DWCP_USAGE' }, text);
  }
});
