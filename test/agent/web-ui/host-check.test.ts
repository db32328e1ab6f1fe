import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isAllowedHostHeader } from '../../../src/agent/web-ui/host-check.ts';

test("the Host header check accepts the agent's address, localhost and its configured names, with any port", () => {
  const names = ['Host-A.example', 'a'];
  for (const [header, address] of [
    ['10.0.0.1:7003', '10.0.0.1'],
    ['10.0.0.1', '::ffff:10.0.0.1'],
    ['localhost:1', '127.0.0.1'],
    ['LocalHost', '::1'],
    ['[fd00::1]:7003', 'fd00::1'],
    ['[::1]', '::1'],
    ['host-a.EXAMPLE.:80', '10.0.0.1'],
    ['a', '10.0.0.1'],
  ] as const) {
    assert.equal(isAllowedHostHeader(header, address, names), true, header);
  }
});

test('the Host header check refuses foreign names, other addresses, and malformed or missing headers', () => {
  for (const header of [
    ...['evil.example', 'localhost.evil.example', 'a.evil.example', '10.0.0.2', '0.0.0.0'],
    ...['', ' ', ':7003', '[]', 'a@10.0.0.1', 'localhost:7003:1', 'http://localhost'],
  ]) {
    assert.equal(isAllowedHostHeader(header, '10.0.0.1', ['a']), false, header);
  }
  assert.equal(isAllowedHostHeader(undefined, '10.0.0.1', []), false);
  assert.equal(isAllowedHostHeader('', undefined, ['']), false);
});
