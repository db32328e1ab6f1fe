import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConsoleOption } from '../../src/hypervisors/qemu/consoles/arguments.ts';
import {
  lockedConsoleWarnings,
  withLockedConsoles,
} from '../../src/hypervisors/qemu/consoles/passwords.ts';
import { hasOperatorMonitor } from '../../src/hypervisors/qemu/monitors.ts';
import { readCommandLine } from '../../src/hypervisors/vmm/command-line.ts';
import { localAddressInSubnetOf } from '../../src/hypervisors/vmm/host/addresses.ts';

test('a VNC or SPICE option that is rewritten to the next port keeps its other settings', () => {
  for (const [name, value, moved] of [
    ['vnc', ':1,password', ':2,password'],
    ['vnc', '[fd00::1]:1,to=5,websocket=on', '[fd00::1]:2,websocket=[fd00::1]:5702'],
    ['vnc', 'unix:/run/a:1,websocket=localhost:80', 'unix:/run/a:1,websocket=localhost:81'],
    ['vnc', 'viewer:5500,reverse=on', 'viewer:5500,reverse=on'],
    ['display', 'vnc=10.0.0.1:0,websocket=6080', '10.0.0.1:1,websocket=10.0.0.1:6081'],
    ['spice', 'disable-ticketing,port=5930', 'disable-ticketing,port=5931'],
    ['spice', 'tls-port=5930,addr=::1', 'tls-port=5931,addr=::1'],
  ] as const) {
    const typed = parseConsoleOption({ name, value }) ?? assert.fail(value);
    const [main, extra] = [typed.mainEndpoint, typed.secondaryEndpoint].map(
      (at) => at && { ...at, port: at.port + 1 },
    );
    assert.equal(typed.at(main ?? null, extra ?? null).value, moved);
  }
});

test("a console's listen address maps to this host's address in the same subnet, or else to loopback", () => {
  const cidrs = ['10.0.0.2/8', '10.1.0.2/24', '203.0.113.2/24', 'fd00::2/64', 'fe80::2/64'];
  const own = cidrs.map((cidr) => ({ cidr }));
  assert.deepEqual(
    ['10.1.0.1', '192.168.0.1', 'fd00::1', 'fe80::1', 'unknown'].map((at) =>
      localAddressInSubnetOf(at, own),
    ),
    ['10.1.0.2', '127.0.0.1', 'fd00::2', '::1', '127.0.0.1'],
  );
});

test('a console that asks for a password and has none on the command line gets a warning that it is locked', () => {
  for (const [option, value, warning] of [
    ['-vnc', ':1,password=on', /locked/],
    ['-display', 'vnc=unix:/run/vnc,password', /locked/],
    ['-spice', 'port=5930', /locked/],
    ['-vnc', ':1', /^$/],
    ['-vnc', ':1,password=on,password-secret=s', /^$/],
    ['-spice', 'port=5930,disable-ticketing=on', /^$/],
  ] as const) {
    assert.match(lockedConsoleWarnings([option, value]).join(), warning, value);
  }
});

test('a locked console loses its password, and still asks for one', () => {
  for (const [option, value, locked] of [
    ['-vnc', 'unix:/run/a,,b,password-secret=s', 'unix:/run/a,,b,password=on'],
    ['-display', 'vnc=:1,password-secret=s,to=9', 'vnc=:1,to=9,password=on'],
    ['-spice', 'unix,addr=/run/s,password-secret=s', 'unix,addr=/run/s'],
    ['-vnc', ':1', ':1'],
  ] as const) {
    assert.deepEqual(withLockedConsoles([option, value]), [option, locked]);
  }
});

test("a monitor of any kind besides the agent's counts as an operator's", () => {
  const has = (more: string): boolean =>
    hasOperatorMonitor([], readCommandLine(`-qmp unix:/q,server=on ${more}`.split(' ')));
  for (const more of [
    '-monitor stdio',
    '-serial mon:pty',
    '-mon chardev=c',
    '-qmp tcp::4444,server',
  ])
    assert.ok(has(more), more);
  for (const more of ['-monitor none', '-qmp unix:/q.ready', '-serial pty'])
    assert.ok(!has(more), more);
});
