import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ownAddressIn } from '../../src/system/own-address.ts';
import { dialError } from '../../src/transports/tls-errors.ts';
import { subnetOrOff } from '../../src/util/input/schemas.ts';

const address = { host: 'b.example', port: 7000 };
const failure = (code: string): Error =>
  Object.assign(new Error(code), { code, syscall: 'connect' });

test('each way in which a dial fails has its own cause and remedy', () => {
  for (const [cause, expected] of [
    [failure('ECONNREFUSED'), /refused.*Start the agent.*port 7000/],
    [failure('EHOSTUNREACH'), /no route to the host.*set-address/],
    [failure('ENETUNREACH'), /no route to that network.*routes of this host/],
    [failure('ENOTFOUND'), /does not resolve.*DNS/],
    [new AggregateError([failure('ETIMEDOUT')]), /timed out.*firewall drops TCP port 7000/],
  ] as const) {
    const { code, message, hint } = dialError(address, 'b', cause);
    assert.equal(code, 'ERR_DWCP_PEER_UNREACHABLE');
    assert.match(`${message} ${hint}`, expected);
  }
});

test('every subnet that the setting accepts can be searched for an address', () => {
  for (const bad of ['', '10.1.0.0', '10.1.0.0/33', '10.01.0.0/24', 'fast/24', '::1/129', ':/8'])
    assert.equal(subnetOrOff.safeParse(bad).success, false, bad);
  const found = ['127.0.0.0/8', '127.9.9.9/8', '127.9.0.0/16', '2001:db8::/64'].map((text) =>
    ownAddressIn(subnetOrOff.parse(text)),
  );
  assert.deepEqual(found, ['127.0.0.1', '127.0.0.1', null, null]);
});
