import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BARE_LAUNCH } from '../../sim/hypervisor/source/launch.ts';
import { parseLaunch } from '../../src/actors/migration/wire-launch.ts';
import { destinationParametersOf } from '../../src/hypervisors/qemu/launch/destination-parameters.ts';
import {
  hotPluggedNetdevOption,
  readNetworkBackends,
} from '../../src/hypervisors/qemu/launch/networks.ts';
import { monitorArguments, readMonitors } from '../../src/hypervisors/qemu/monitors.ts';
import { withPortableTaps } from '../../src/hypervisors/qemu/network/tap-options.ts';
import { readCommandLine, writeCommandLine } from '../../src/hypervisors/vmm/command-line.ts';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import { monitorsSchema } from '../../src/ports/qemu/process-setup.ts';

/** Output in the format of QEMU 10. */
const INFO = `hub 0
 \\ hub0port0: #net139: index=0,type=tap,ifname=tap3,script=no,downscript=no
card.0: index=0,type=nic,model=virtio-net-pci,macaddr=52:54:00:12:34:56
 \\ #net085: index=0,type=tap,ifname=tap1,script=/etc/qemu-ifup,downscript=no
card.1: index=0,type=nic,model=virtio-net-pci,macaddr=52:54:00:12:34:57
 \\ n0: index=0,type=user,net=10.0.2.0,restrict=off
 \\ n1: index=0,type=tap,helper=/usr/lib/qemu/qemu-bridge-helper,br=br0
 \\ n2: index=0,type=socket,socket: connect to 127.0.0.1:1
`;

const qmp = { ask: () => Promise.resolve(INFO.replaceAll('\n', '\r\n')) } as unknown as Qmp;

test('network backends are identified by their id, or by their position if QEMU generated the id', async () => {
  const networks = await readNetworkBackends(qmp);
  assert.deepEqual(
    networks.map(({ id, type, settings }) => [id, type, settings.get('ifname')]),
    [
      ['#1', 'tap', 'tap3'],
      ['#0', 'tap', 'tap1'],
      ['n0', 'user', null],
      ['n1', 'tap', null],
      ['n2', 'socket', null],
    ],
  );
  assert.equal(
    hotPluggedNetdevOption('n0', networks, process.pid).value,
    'type=user,id=n0,net=10.0.2.0/24,restrict=off',
  );
  assert.throws(() => hotPluggedNetdevOption('n2', networks, process.pid), {
    code: 'ERR_DWCP_UNSUPPORTED',
    message: /network n2 \(socket\)/,
  });
});

test("the tap options of a destination QEMU omit the source's scripts, helpers and file descriptors", () => {
  const plain = (...args: readonly string[]): string =>
    writeCommandLine(withPortableTaps(readCommandLine(args))).join(' ');
  const none = 'type=tap,script=no,downscript=no';
  assert.equal(plain('-netdev', 'tap,id=n,script=/x/up'), `-netdev id=n,${none}`);
  assert.equal(plain('-nic', 'bridge,br=br0,helper=/x,model=e1000e'), `-nic model=e1000e,${none}`);
  assert.equal(
    plain('-netdev', 'tap,fds=3:4,vhostfds=5:6,vhost=on,id=n'),
    `-netdev vhost=on,id=n,${none},queues=2`,
  );
  assert.equal(plain('-netdev', 'user,id=n', '-S'), '-netdev user,id=n -S');
  const args = ['-netdev', 'tap,id=n,script=/x/up'];
  assert.equal(destinationParametersOf({ ...BARE_LAUNCH, args }).args[1], `id=n,${none}`);
  assert.throws(() => parseLaunch('qemu', { ...BARE_LAUNCH, attachments: [{ id: 1 }] }), {
    message: /"attachments.0.id"/,
    hint: /Name interfaces/,
  });
});

test("monitors on Unix sockets are recreated at the destination, except the agent's own", () => {
  const args = [
    ...['-qmp', 'unix:/run/agent.qmp,server=on,wait=off', '-monitor', 'unix:vm.mon,server,nowait'],
    ...['-chardev', 'socket,id=c,path=@RUN@/op,server=on', '-mon', 'chardev=c,mode=control'],
    ...['-chardev', 'socket,id=d,path=/d,server=on', '-object', 'monitor-qmp,id=m,chardev=d'],
    ...['-qmp', 'unix:/run/agent.qmp.ready'],
    ...['-monitor', 'stdio', '-qmp', 'tcp:127.0.0.1:4444,server=on'],
  ];
  const monitors = readMonitors(readCommandLine(args), '/vm', '/run/agent.qmp');
  assert.deepEqual(monitors, [
    { path: '/vm/vm.mon', isControl: false },
    { path: '@RUN@/op', isControl: true },
    { path: '/d', isControl: true },
  ]);
  assert.deepEqual(monitorsSchema.parse(monitors), monitors);
  const [, first, , , , second] = monitorArguments(monitors);
  assert.match(first ?? '', /path=@RUN@\/monitor-0,server=on,wait=off$/);
  assert.match(second ?? '', /path=@RUN@\/op,/);
  assert.ok(!monitorArguments(monitors).includes('-mon'), 'QEMU 11.1 deprecates -mon');
});
