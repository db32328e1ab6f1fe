import assert from 'node:assert/strict';
import { test } from 'node:test';
import { describeFailure } from '../../src/cli/output.ts';
import { DwcpError } from '../../src/util/errors.ts';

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
