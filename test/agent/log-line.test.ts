/** The agent's log on a terminal, where pino's records are formatted as sentences. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { pino } from 'pino';
import { logLineForPeople } from '../../src/agent/log-line.ts';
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
