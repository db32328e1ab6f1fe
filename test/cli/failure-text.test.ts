import assert from 'node:assert/strict';
import { test } from 'node:test';
import { describeFailure, formatTable } from '../../src/cli/output.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { printableJson, printableLines } from '../../src/util/printable.ts';

test('an error without a hint is printed with the default hint for its code', () => {
  assert.equal(
    describeFailure(new DwcpError('ERR_DWCP_TIMEOUT', 'no answer'), null),
    'error ERR_DWCP_TIMEOUT: no answer\n  Check "dwcp status" before you repeat the command.\n',
  );
});

test("an error message names the command's VM exactly once, except for usage errors", () => {
  const cases = [
    ['ERR_DWCP_QMP', 'QEMU refused', 'VM "vm1": QEMU refused'],
    ['ERR_DWCP_QMP', 'QEMU of "vm1" refused', 'QEMU of "vm1" refused'],
    ['ERR_DWCP_USAGE', 'no such option', 'no such option'],
  ] as const;
  for (const [code, message, shown] of cases) {
    const error = new DwcpError(code, message, { hint: 'Fix it.' });
    assert.equal(describeFailure(error, 'vm1'), `error ${code}: ${shown}\n  Fix it.\n`);
  }
});

test('a name can neither command the terminal nor add a line, and JSON keeps its value', () => {
  const name = 'a\u001b[2J\n\u009b\u202eb';
  const error = new DwcpError('ERR_DWCP_QMP', `"${name}" failed:\nwhy`, { hint: 'Fix\u0007 it.' });
  assert.equal(
    describeFailure(error, name),
    'error ERR_DWCP_QMP: "a?[2J???b" failed:\nwhy\n  Fix? it.\n',
  );
  assert.equal(formatTable(['NAME'], [[name]]), 'NAME\na?[2J???b');
  assert.equal(printableLines(`\t${name}`), '\ta?[2J\n??b');
  assert.match(printableJson({ name }), /^[ -~]+$/);
  assert.deepEqual(JSON.parse(printableJson({ name })), { name });
});
