import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BARE_LAUNCH } from '../../sim/hypervisor/source/launch.ts';
import { parseLaunch } from '../../src/actors/migration/wire-launch.ts';
import {
  checkPeerArguments,
  portableArguments,
} from '../../src/hypervisors/qemu/launch-arguments.ts';
import type { QemuLaunch } from '../../src/ports/qemu/launch-data.ts';

test('portable QEMU arguments omit host- and process-specific options, and replace the run directory by @RUN@', () => {
  const args = [
    ...['-machine', 'q35', '-S', '-incoming', 'defer', '-qmp', 'unix:/run/x/qmp,server=on'],
    ...['--monitor', 'stdio', '-daemonize', '-pidfile', '/run/x/pid', '-L', '/usr/share/qemu'],
    ...['-serial', 'file:/run/x/serial', '-sandbox', 'on', '-m', '64M'],
  ];
  assert.deepEqual(portableArguments(args, '/run/x'), [
    ...['-machine', 'q35', '-serial', 'file:@RUN@/serial', '-m', '64M'],
  ]);
});

test('QEMU arguments from a peer are refused if they are malformed, run a program or weaken the sandbox', () => {
  const hostile: readonly unknown[] = [
    undefined,
    'text',
    Array.from({ length: 513 }, () => '-S'),
    [7],
    ['a\0b'],
    ['x'.repeat(4097)],
    ['-incoming', 'exec:rm -rf /'],
    ['-netdev', 'tap,id=n,script=/tmp/evil'],
    ['-netdev', 'tap,id=n,downscript=/tmp/evil'],
    ['-netdev', 'bridge,id=n,helper=/tmp/evil'],
    ['-netdev', 'user,id=n,guestfwd=tcp:10.0.2.100:1-cmd:/tmp/evil'],
    ['-plugin', '/tmp/evil.so'],
    ['--sandbox', 'off'],
    ['-readconfig', '/etc/shadow'],
    ['-qmp', 'tcp:0.0.0.0:1'],
    ['-object', 'monitor-qmp,id=m,chardev=c'],
    ['-daemonize'],
  ];
  for (const args of hostile) {
    const check = (): unknown =>
      checkPeerArguments((parseLaunch('qemu', { ...BARE_LAUNCH, args }) as QemuLaunch).args);
    assert.throws(check, { code: 'ERR_DWCP_PROTOCOL' }, String(args));
  }
  const honest = ['-machine', 'q35', '-netdev', 'tap,id=n,script=no,downscript=no', '-m', '1G'];
  assert.deepEqual(checkPeerArguments(honest), honest);
});

test('removing a monitor option in any syntax also removes its chardev, unless a device shares the chardev', () => {
  const monitors = [
    ['-mon', 'chardev=c,mode=control'],
    ['-qmp', 'chardev:c'],
    ['-monitor', 'chardev:c'],
    ['-object', 'monitor-hmp,id=m,chardev=c'],
    ['-object', '{"qom-type":"monitor-qmp","id":"m","chardev":"c"}'],
  ];
  const shared = ['-chardev', 'pty,id=c,mux=on', '-serial', 'chardev:c'];
  for (const monitor of monitors) {
    assert.deepEqual(portableArguments(['-chardev', 'pty,id=c', ...monitor], null), []);
    assert.deepEqual(portableArguments([...shared, ...monitor], null), shared);
  }
});

test("a peer's tap option is accepted with either script=no or an empty script=", () => {
  const current = ['-netdev', 'type=tap,id=n,script=,downscript=', '-append', 'a,script=no'];
  assert.deepEqual(checkPeerArguments(current), current);
  const old = ['-netdev', 'tap,id=n,script=no,downscript=no', '-append', 'a,script=no'];
  assert.deepEqual(checkPeerArguments(old), old);
});
