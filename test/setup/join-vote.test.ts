import assert from 'node:assert/strict';
import { test } from 'node:test';
import { voteIfNeeded } from '../../src/cli/setup/join.ts';
import { DwcpError } from '../../src/util/errors.ts';

function failingOnce(code: DwcpError['code']) {
  const errors = [new DwcpError(code, 'refused')];
  return {
    groupMembers: async () => [],
    changeGroup: async () => (errors.length > 0 ? Promise.reject(errors.pop()) : []),
  };
}

test('join asks for its vote again after a moment without a leader, but not after a refusal', async () => {
  await assert.doesNotReject(voteIfNeeded(failingOnce('ERR_DWCP_NO_QUORUM'), 'b'));
  await assert.rejects(voteIfNeeded(failingOnce('ERR_DWCP_CONFIG'), 'b'), /refused/);
});
