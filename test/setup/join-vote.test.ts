import assert from 'node:assert/strict';
import { test } from 'node:test';
import { becomeVoterIfNeeded } from '../../src/cli/setup/join.ts';
import { DwcpError } from '../../src/util/errors.ts';

function failingOnce(code: DwcpError['code']) {
  const errors = [new DwcpError(code, 'refused')];
  return {
    groupMembers: async () => [],
    changeGroup: async () => (errors.length > 0 ? Promise.reject(errors.pop()) : []),
  };
}

test('join retries its request to become a voter after a period without a leader, but not after a refusal', async () => {
  await assert.doesNotReject(becomeVoterIfNeeded(failingOnce('ERR_DWCP_NO_QUORUM'), 'b'));
  await assert.rejects(becomeVoterIfNeeded(failingOnce('ERR_DWCP_CONFIG'), 'b'), /refused/);
});
