/** A VM arrives connected as it was, or is refused. Each host has a network of its own. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import type { MigrationReceipt } from '../../../src/api.ts';
import type { IpLink } from '../../../src/hypervisors/vmm/host/iproute.ts';
import { openQmp } from '../../../src/hypervisors/vmm/launch.ts';
import { clientOf, heldCopyIsCurrent, ready, settled } from '../../util/cluster.ts';
import { type SeparateCluster, startSeparateCluster } from '../../util/separate-hosts.ts';
import { until, untilEqual } from '../../util/until.ts';
import { qemu } from './counter.ts';

const MACHINE = ['-machine', 'pc,accel=tcg', '-m', '16M', '-nodefaults', '-display', 'none'];
const MAC = '52:54:00:77:00:64';
const HOOK = `#!/bin/sh -e
echo "$1 $2 $DWCP_VM $DWCP_NETDEV $DWCP_EXTRAS" >> "$0.log"
case "$DWCP_EXTRAS" in *10.78.0.66*) echo "not that address" >&2; exit 1;; esac
case "$1 $DWCP_VM" in "arrived unlucky") sleep 0.3; echo "no router" >&2; exit 1;; esac
[ "$1" != arrived ] || ip route replace "\${DWCP_EXTRAS#route }" dev "$2"
`;

let cluster: SeparateCluster;
let halting: readonly string[];

before(async () => {
  cluster = await startSeparateCluster({ mtu: 9000, settings: { qemu } }, ({ shared }) => ({
    settingsOf: (_, host) =>
      host === 'c' ? { network: { allow: ['lan*'], hook: [join(shared, 'hook')] } } : {},
  }));
  writeFileSync(join(cluster.shared, 'hook'), HOOK, { mode: 0o755 });
  // Firmware of nothing but `hlt` costs no time. QEMU announces the NICs all the same.
  writeFileSync(join(cluster.shared, 'halt.bin'), Buffer.alloc(2 ** 16, 0xf4));
  halting = [...MACHINE, '-bios', join(cluster.shared, 'halt.bin')];
});
after(() => cluster.stop());

const nic = (id: string, more = ''): readonly string[] => [
  '-device',
  `virtio-net-pci,netdev=${id},romfile=${more}`,
];

function migrate(vm: string, from: string, to: string): Promise<MigrationReceipt> {
  return clientOf(cluster, from)
    .migrate(vm, { to }, () => {})
    .finally(() => settled(cluster));
}

async function links(host: string): Promise<readonly IpLink[]> {
  return JSON.parse(await cluster.host(host).run('ip', '-j', '-d', 'link'));
}

async function taps(host: string): Promise<readonly IpLink[]> {
  return (await links(host)).filter(({ linkinfo }) =>
    /tun|macvtap/.test(linkinfo?.info_kind ?? ''),
  );
}

/** What the guest and its neighbours would notice of each tap. */
async function connections(host: string): Promise<readonly string[]> {
  const described = (await taps(host)).map(({ master, link, mtu, flags, linkinfo }) => {
    const { numqueues = 1, numdisabled = 0, mode } = linkinfo?.info_data ?? {};
    const port = Object.entries(linkinfo?.info_slave_data ?? {}).filter(([, is]) => is === true);
    const queues = Number(numqueues) + Number(numdisabled);
    const state = flags.includes('UP') ? 'up' : 'down';
    return [master ?? link, mode, mtu, state, queues, ...port.map(([key]) => key)].join(' ');
  });
  return described.sort();
}

async function bridgeOf(host: string): Promise<unknown> {
  const { mtu, address } = (await links(host)).find(({ ifname }) => ifname === 'br0') ?? {};
  return { mtu, address };
}

function script(name: string, lines: string): string {
  const path = join(cluster.shared, name);
  writeFileSync(path, `#!/bin/sh -e\n${lines}\n`, { mode: 0o755 });
  return `script=${path},downscript=no`;
}

/** Starts a QEMU by hand on host a, sends it the commands, and has the agent adopt it. */
async function adopt(
  vm: string,
  args: readonly string[],
  commands: readonly (readonly [string, Record<string, unknown>])[] = [],
): Promise<void> {
  const { qmpPath } = await cluster.host('a').startQemu(qemu, [...halting, ...args]);
  const qmp = await openQmp({ path: qmpPath, onEvent: () => {}, onClose: () => {} });
  for (const [command, options] of commands) await qmp.ask(command, options);
  qmp.close();
  await clientOf(cluster, 'a').startGuest('qemu', vm, { qmpPath });
  await settled(cluster);
}

async function define(vm: string, args: readonly string[]): Promise<void> {
  const spec = { args: [...halting, ...args] };
  await clientOf(cluster, 'a').defineVm(vm, {
    kind: 'qemu',
    ...spec,
    sharedDisks: [],
    localDisks: [],
  });
}

async function stop(vm: string, host: string): Promise<void> {
  await clientOf(cluster, host).stopVm(vm, true);
  await untilEqual(() => connections(host), [], `the taps of ${vm} are gone`);
}

function untilBridgeLearnsMac(host: string): Promise<unknown> {
  const isMacLearned = (): boolean =>
    execFileSync('bridge', ['fdb', 'show', 'dev', cluster.host(host).port]).includes(MAC);
  return until(isMacLearned, `the switch hears the VM on the port of ${host}`);
}

test('NICs in every option syntax migrate there and back, each keeping its tap and bridge port settings', async () => {
  const onBridge = (flags: string): string =>
    `ip link set $1 mtu 9000 master br0 up; ip link set $1 type bridge_slave ${flags}`;
  const plugged = { type: 'tap', id: 'p', ifname: 'plugged', script: 'no', downscript: 'no' };
  await adopt(
    'cards',
    [
      ...['-netdev', `tap,id=q,queues=2,${script('queues', onBridge('isolated on'))}`],
      ...nic('q', `,mq=on,mac=${MAC}`),
      // QEMU does not learn this tap's new name, as it does not learn that of a helper's tap.
      '-nic',
      `tap,model=ne2k_isa,${script('rename', `ip link set $1 name new; set new; ${onBridge('guard on')}`)}`,
    ],
    [
      ['netdev_add', plugged],
      ['device_add', { driver: 'virtio-net-pci', id: 'card', netdev: 'p', romfile: '' }],
    ],
  );
  const a = cluster.host('a');
  a.ip(
    'link set plugged mtu 9000 master br0 up',
    'link set plugged type bridge_slave learning off',
  );
  await a.run('bridge', 'fdb', 'add', '52:54:00:77:00:65', 'dev', 'plugged', 'master', 'static');
  const [wanted, bridge, before] = [await connections('a'), await bridgeOf('b'), await links('b')];
  assert.equal(new Set(wanted).size, 3);

  assert.deepEqual((await clientOf(cluster, 'a').checkMove('cards', { to: 'b' })).warnings, []);
  await untilEqual(
    async () => (await links('b')).length,
    before.length,
    'a dry run leaves no interface',
  );
  await assert.rejects(migrate('cards', 'a', 'c'), /br0, which the destination does not allow/);
  for (const [from, to] of [
    ['a', 'b'],
    ['b', 'a'],
  ] as const) {
    await migrate('cards', from, to);
    assert.deepEqual(await connections(to), wanted);
    assert.deepEqual(await bridgeOf('b'), bridge);
    const entries = () => cluster.host(to).run('bridge', 'fdb', 'show', 'dev', 'plugged');
    await until(async () => /00:65 .*static/.test(await entries()), 'the static entry arrives');
    await untilBridgeLearnsMac(to);
    await untilEqual(() => connections(from), [], 'the taps left with the VM');
  }
  await stop('cards', 'a');
});

test("a destination's macvtap stays down until the cutover, survives agent restarts, and is removed when the VM stops", async () => {
  await define('direct', ['-netdev', 'tap,id=n,macvtap=br0,mode=vepa', ...nic('n', `,mac=${MAC}`)]);
  const a = clientOf(cluster, 'a');
  await a.startVm('direct', 'a');
  assert.deepEqual(await connections('a'), ['br0 vepa 9000 up 1']);
  const { migrationId } = await a.hold('direct', { to: 'b' }, () => {});
  assert.deepEqual(await connections('b'), ['br0 vepa 9000 down 1']);
  await until(() => existsSync(join(cluster.directory, 'b', 'data', 'incoming', migrationId)));
  await cluster.crash('b');
  await cluster.restart('b');
  await ready(cluster);
  for (const host of ['b', 'a']) await heldCopyIsCurrent(clientOf(cluster, host));
  assert.deepEqual(await connections('b'), ['br0 vepa 9000 down 1']);
  await a.cutover(migrationId, () => {});
  await untilEqual(() => connections('b'), ['br0 vepa 9000 up 1'], 'the macvtap is up');
  await untilBridgeLearnsMac('b');
  await untilEqual(() => connections('a'), [], "the source's macvtap is gone");

  await settled(cluster);
  await cluster.crash('b');
  await cluster.restart('b');
  await ready(cluster);
  const isManaged = async () => (await clientOf(cluster, 'b').guests())[0]?.state === 'running';
  await until(isManaged, 'the VM is managed again');
  assert.deepEqual(await connections('b'), ['br0 vepa 9000 up 1']);
  await stop('direct', 'b');
});

test("the cutover of a held migration is refused if the VM's bridge port settings have changed meanwhile", async () => {
  await define('held', ['-nic', 'bridge,br=br0,ifname=held0,hairpin=on,model=ne2k_isa']);
  const a = clientOf(cluster, 'a');
  await a.startVm('held', 'a');
  assert.match((await connections('a')).join(), /^br0 +9000 up 1 hairpin/);
  const { migrationId } = await a.hold('held', { to: 'b' }, () => {});
  cluster.host('a').ip('link set held0 type bridge_slave isolated on');
  await assert.rejects(
    a.cutover(migrationId, () => {}),
    /changed during the migration: .*held0/,
  );
  await a.cancel(migrationId);
  await untilEqual(() => connections('b'), [], "the destination's tap is gone");
  await settled(cluster);
  await stop('held', 'a');
});

test('routes and qdiscs on a tap cause a refusal that names them, unless the destination has a network hook', async () => {
  const routed = script('routed', 'ip link set $1 up; ip route add 10.78.0.9 dev $1');
  await adopt('routed', ['-netdev', `tap,id=n,ifname=routed0,${routed}`, ...nic('n')]);
  const a = cluster.host('a');
  const { address } = (await taps('a'))[0] ?? {};
  await a.run('tc', 'qdisc', 'add', 'dev', 'routed0', 'ingress');
  await assert.rejects(migrate('routed', 'a', 'b'), /has route 10.78.0.9, tc qdisc ingress, which/);
  await a.run('tc', 'qdisc', 'del', 'dev', 'routed0', 'ingress');
  a.ip('route add 10.78.0.66 dev routed0');
  await assert.rejects(migrate('routed', 'a', 'c'), /network hook: .*not that address/);
  a.ip('route del 10.78.0.66 dev routed0');

  const log = join(cluster.shared, 'hook.log');
  writeFileSync(log, '');
  await clientOf(cluster, 'a').checkMove('routed', { to: 'c' });
  await migrate('routed', 'a', 'c');
  const route = () => cluster.host('c').run('ip', 'route', 'show', '10.78.0.9');
  await until(async () => (await route()).includes('routed0'), 'the hook has added the route');
  assert.equal((await taps('c'))[0]?.address, address, "the guest's gateway keeps its address");
  await stop('routed', 'c');
  // A host whose CPU differs starts QEMU twice, so `check` may come more often.
  const calls = () => [...new Set(readFileSync(log, 'utf8').trim().split('\n'))];
  const actions = ['check', 'up', 'arrived', 'down'];
  const wanted = actions.map((action) => `${action} routed0 routed n route 10.78.0.9`);
  await untilEqual(calls, wanted, 'the hook saw each step');
});

test("a network hook that fails when the VM arrives causes a warning in the migration's receipt", async () => {
  const routed = script('unlucky', 'ip link set $1 up; ip route add 10.78.0.7 dev $1');
  await adopt('unlucky', ['-netdev', `tap,id=n,${routed}`, ...nic('n')]);
  const { warnings } = await migrate('unlucky', 'a', 'c');
  assert.match(String(warnings), /network is incomplete: .* arrived .*no router/);
  await stop('unlucky', 'c');
});

test('a tap that the operator has created on both hosts is used without a hook, and is not deleted with the VM', async () => {
  for (const host of ['a', 'b']) {
    cluster
      .host(host)
      .ip('tuntap add own mode tap', 'link set own up', 'route add 10.78.0.8 dev own');
  }
  await define('own', ['-netdev', 'tap,id=n,ifname=own,script=no', ...nic('n')]);
  await clientOf(cluster, 'a').startVm('own', 'a');
  await migrate('own', 'a', 'b');
  assert.ok((await taps('b'))[0]?.flags.includes('LOWER_UP'));
  await clientOf(cluster, 'b').stopVm('own', true);
  for (const host of ['a', 'b']) cluster.host(host).ip('link delete own');
});
