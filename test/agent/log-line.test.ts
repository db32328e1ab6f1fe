/** The agent's log on a terminal, where pino's records are formatted as sentences. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { pino } from 'pino';
import { logLineForJournal, logLineForPeople } from '../../src/agent/log/line.ts';
import { DwcpError } from '../../src/util/errors.ts';

function said(write: (logger: pino.Logger) => void): string {
  const lines: string[] = [];
  const stream = { write: (line: string) => void lines.push(logLineForPeople(line.trimEnd())) };
  write(pino({ base: { node: 'host-a' } }, stream));
  return lines.join('\n').replace(/^\d\d:\d\d:\d\d /, '');
}

test('a line says who, what and the facts, and nothing that a reader has no use for', () => {
  assert.equal(
    said((logger) => logger.info('read the identity')),
    'host-a: read the identity',
  );
  assert.equal(
    said((logger) => logger.warn({ peers: ['b', 'c'], round: 2 }, 'no encryption')),
    'warning host-a: no encryption (peers b c, round 2)',
  );
});

test('a coded error comes with what to do, any other with where it came from', () => {
  const coded = new DwcpError('ERR_DWCP_LISTEN', 'port 1 is taken', { hint: 'Free the port.' });
  assert.equal(
    said((logger) => logger.error({ err: coded }, 'no metrics')),
    'ERROR host-a: no metrics: ERR_DWCP_LISTEN: port 1 is taken\n  Free the port.',
  );
  const other = said((logger) => logger.error({ err: new RangeError('too far') }, 'crashed'));
  assert.match(other, /^ERROR host-a: crashed: RangeError: too far\n +at .*log-line/);
});

test('names from elsewhere cannot steer the terminal, and other text passes as it is', () => {
  const name = 'vm\u001b[2J\r\u0007';
  assert.equal(
    said((logger) => logger.info({ guest: name }, 'moves')),
    'host-a: moves (guest vm\\x1b[2J\\x0d\\x07)',
  );
  assert.equal(logLineForPeople('Segmentation fault: größer'), 'Segmentation fault: größer');
  assert.equal(logLineForPeople('{"half'), '{"half');
});

test('the journal gets a priority, and a sentence that begins with the VM or else the same JSON', () => {
  const line = JSON.stringify({ level: 50, time: 1, node: 'a', vm: 'web', msg: 'failed' });
  assert.equal(logLineForJournal(line, 'text'), '<3>VM "web": failed');
  assert.equal(logLineForJournal(line, 'json'), `<3>${line}`);
  assert.match(logLineForJournal('{"level":30,"code":"ERR_DWCP_IDENTITY"}', 'text'), /^<4>/);
});

test('no text can forge a line or a priority, not even where journald splits a long line', () => {
  const record = { level: 30, vm: 'x\n<0>a\0<0>b\r', msg: '<0>€'.repeat(20_000) };
  const text = logLineForJournal(JSON.stringify(record), 'text');
  assert.match(text, /^<6>\P{Cc}+$/u);
  assert.ok(Buffer.byteLength(text) < 48 * 1024);
  const json = logLineForJournal(JSON.stringify(record), 'json');
  assert.match(json, /^<6>[^<\p{Cc}]+$/u);
  assert.deepEqual(JSON.parse(json.slice(3)), record);
  assert.doesNotMatch(logLineForPeople(JSON.stringify(record)), /\n\S/);
});
