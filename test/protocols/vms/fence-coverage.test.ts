import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { HostRecord } from '../../../src/ports/group/host-record.ts';
import { FORMAT_4, FORMAT_6 } from '../../../src/protocols/ownership/formats.ts';
import {
  fenceableHostsOf,
  fenceCoverageWarnings,
} from '../../../src/protocols/vms/fence-coverage.ts';

/** Each host has the devices that it names, or a command. The host `w` is a witness. */
function gaps(devicesByHost: Record<string, Iterable<string> | null>, format = FORMAT_6): string[] {
  const members = Object.entries(devicesByHost).map(([host, devices]) => {
    const hosts = Object.fromEntries(
      [...(devices ?? [])].map((each) => [each, { agent: 'fence' }]),
    );
    const fenceableHosts = fenceableHostsOf(devices === null ? { command: ['off'] } : { hosts });
    return {
      host,
      ...(host === 'w' && { isWitness: true as const }),
      record: { fenceableHosts } as HostRecord,
    };
  });
  return fenceCoverageWarnings(members, { format }).map((warning) =>
    warning.replace(/^.* to fence (.*);.* file of (.*)$/, '$2 cannot fence $1'),
  );
}

test('hosts that all know the same devices get no warning', () => {
  assert.deepEqual(gaps({ a: '', b: '', c: '' }), []);
  assert.deepEqual(gaps({ a: 'bc', b: 'ac', c: 'abc' }), []);
  assert.deepEqual(gaps({ a: '', b: 'a', c: 'a' }), []);
  assert.deepEqual(gaps({ a: null, b: null, c: 'ab' }), []);
  assert.deepEqual(gaps({ a: 'b', b: 'a', w: '' }), []);
});

test('a device or command that only some hosts know names those that lack it', () => {
  assert.deepEqual(gaps({ a: 'abc', b: 'abc', c: '' }), ['c cannot fence a, b']);
  assert.deepEqual(gaps({ a: 'a', b: '', c: '' }), ['b, c cannot fence a']);
  assert.deepEqual(gaps({ a: null, b: null, c: 'a' }), ['c cannot fence b']);
});

test('a report that is cut short, or comes from 0.3.0, causes no false warning', () => {
  const hosts = Array.from({ length: 40 }, (_, at) => `h${at}`);
  const othersByHost = hosts.map((host) => [host, hosts.filter((each) => each !== host)]);
  assert.deepEqual(gaps(Object.fromEntries(othersByHost)), []);
  assert.deepEqual(gaps({ a: 'abc', b: '', c: '' }, FORMAT_4), []);
});
