import assert from 'node:assert/strict';
import { test } from 'node:test';
import { pino } from 'pino';
import { from } from 'rxjs';
import { logEvents } from '../../src/agent/log/events.ts';
import { logLineForJournal } from '../../src/agent/log/line.ts';
import type { NodeEvent } from '../../src/api.ts';

function journalOf(...events: object[]): string[] {
  const lines: string[] = [];
  const logger = pino({}, { write: (line) => void lines.push(logLineForJournal(line, 'text')) });
  logEvents({ events$: from(events as NodeEvent[]), guests: () => [] }, logger);
  return lines;
}

test('a migration is logged once when it begins, and once when it ends', () => {
  const at = (phase: string, error: object | null = null) => ({
    type: 'migration',
    status: { migrationId: 'm', guest: 'web', from: 'a', to: 'b', receipt: null, phase, error },
  });
  const failed = at('failed', { code: 'ERR_DWCP_NO_ROOM', message: 'full', hint: 'Stop a VM.' });
  assert.deepEqual(journalOf(at('preflight'), at('precopy'), failed, failed), [
    '<6>VM "web": the migration from a to b has begun (migrationId m)',
    '<3>VM "web": the migration from a to b failed: full (migrationId m, code ERR_DWCP_NO_ROOM) | Stop a VM.',
  ]);
});

test('a VM that migrates away is not logged as stopped', () => {
  const is = (status: object | null) => ({ type: 'guest', guest: 'web', status });
  const running = { state: 'running', pid: 7, migrationId: null };
  assert.match(String(journalOf(is(running), is(null))), /is running.*has stopped/);
  assert.equal(journalOf(is(running), is({ ...running, migrationId: 'm' }), is(null)).length, 1);
});

test('a pause is logged unless the VM ends right after it', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const is = (status: object | null) => ({ type: 'guest', guest: 'web', status });
  const paused = is({ state: 'paused', pid: 7, migrationId: null });
  const journals = [journalOf(paused), journalOf(paused, is(null))];
  t.mock.timers.tick(60_000);
  assert.deepEqual(journals, [
    ['<6>VM "web": is paused on this host as process 7'],
    ['<6>VM "web": has stopped on this host, or was released'],
  ]);
});
