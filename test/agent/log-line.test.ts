/** The agent's log on a terminal, where pino's records are formatted as sentences. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { pino } from 'pino';
import { humanReadableLogLine, logLineForJournal } from '../../src/agent/log/line.ts';
import { DwcpError } from '../../src/util/errors.ts';

function captureLog(write: (logger: pino.Logger) => void): string {
  const lines: string[] = [];
  const stream = { write: (line: string) => void lines.push(humanReadableLogLine(line.trimEnd())) };
  write(pino({ base: { node: 'host-a' } }, stream));
  return lines.join('\n').replace(/^\d\d:\d\d:\d\d /, '');
}

test("a log line shows the host, the message and its fields, without the logger's metadata", () => {
  assert.equal(
    captureLog((logger) => logger.info('read the identity')),
    'host-a: read the identity',
  );
  assert.equal(
    captureLog((logger) => logger.warn({ peers: ['b', 'c'], round: 2 }, 'no encryption')),
    'warning host-a: no encryption (peers b c, round 2)',
  );
});

test('a dwcp error is logged with its hint, and any other error with its stack trace', () => {
  const coded = new DwcpError('ERR_DWCP_LISTEN', 'port 1 is taken', { hint: 'Free the port.' });
  assert.equal(
    captureLog((logger) => logger.error({ err: coded }, 'no metrics')),
    'ERROR host-a: no metrics: ERR_DWCP_LISTEN: port 1 is taken\n  Free the port.',
  );
  const other = captureLog((logger) => logger.error({ err: new RangeError('too far') }, 'crashed'));
  assert.match(other, /^ERROR host-a: crashed: RangeError: too far\n +at .*log-line/);
});

test('control characters in logged names are escaped, and non-JSON lines pass through unchanged', () => {
  const name = 'vm\u001b[2J\r\u0007';
  assert.equal(
    captureLog((logger) => logger.info({ guest: name }, 'moves')),
    'host-a: moves (guest vm\\x1b[2J\\x0d\\x07)',
  );
  assert.equal(humanReadableLogLine('Segmentation fault: größer'), 'Segmentation fault: größer');
  assert.equal(humanReadableLogLine('{"half'), '{"half');
});

test('a journal line has a priority prefix, followed by text that starts with the VM or by the unchanged JSON', () => {
  const line = JSON.stringify({ level: 50, time: 1, node: 'a', vm: 'web', msg: 'failed' });
  assert.equal(logLineForJournal(line, 'text'), '<3>VM "web": failed');
  assert.equal(logLineForJournal(line, 'json'), `<3>${line}`);
  assert.match(logLineForJournal('{"level":30,"code":"ERR_DWCP_IDENTITY"}', 'text'), /^<4>/);
});

test("logged text cannot forge a journal line or priority, even when it exceeds journald's line limit", () => {
  const record = { level: 30, vm: 'x\n<0>a\0<0>b\r', msg: '<0>€'.repeat(20_000) };
  const text = logLineForJournal(JSON.stringify(record), 'text');
  assert.match(text, /^<6>\P{Cc}+$/u);
  assert.ok(Buffer.byteLength(text) < 48 * 1024);
  const json = logLineForJournal(JSON.stringify(record), 'json');
  assert.match(json, /^<6>[^<\p{Cc}]+$/u);
  assert.deepEqual(JSON.parse(json.slice(3)), record);
  assert.doesNotMatch(humanReadableLogLine(JSON.stringify(record)), /\n\S/);
});
