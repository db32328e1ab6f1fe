/** The decisions about a VM's taps, on interfaces as `ip -j -d link` prints them. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { BARE_LAUNCH } from '../../sim/hypervisor/source/launch.ts';
import { parseLaunch } from '../../src/actors/migration/wire-launch.ts';
import { readTextOrEmpty } from '../../src/hypervisors/process/find.ts';
import {
  defaultBridgePort,
  unconnectedAttachment,
} from '../../src/hypervisors/qemu/network/attachment.ts';
import { vlanChangeArgs } from '../../src/hypervisors/qemu/network/configure.ts';
import { parseDefinedTaps } from '../../src/hypervisors/qemu/network/defined-taps.ts';
import { parseRuleInterfaces } from '../../src/hypervisors/qemu/network/extras.ts';
import { checkNonTapBackendsAllowed } from '../../src/hypervisors/qemu/network/other-backends.ts';
import { planTap, type TapPlan } from '../../src/hypervisors/qemu/network/plan.ts';
import { tapOptions } from '../../src/hypervisors/qemu/network/tap-options.ts';
import { readCommandLine } from '../../src/hypervisors/vmm/command-line.ts';
import {
  batchedOutputOf,
  type IpLink,
  queryIprouteJson,
  vlansOf,
} from '../../src/hypervisors/vmm/host/iproute.ts';
import {
  attachmentSchema,
  type BridgePort,
  type TapAttachment,
} from '../../src/ports/qemu/taps.ts';
import { until } from '../util/until.ts';

const MAC = '52:54:00:00:00:01';

function link(ifname: string, kind: string, more: Partial<IpLink> = {}, info_data = {}): IpLink {
  const linkinfo = { info_kind: kind, info_data };
  return { ifindex: 1, ifname, flags: ['UP'], mtu: 1500, linkinfo, ...more };
}

const bridge = (more: Partial<IpLink> = {}, details = {}): IpLink =>
  link('br0', 'bridge', { address: 'f8:00:00:00:00:01', ...more }, details);
const uplink = (mtu = 1500): IpLink => link('eth0', 'veth', { master: 'br0', mtu });

function bridged(port: Partial<BridgePort> = {}, more: Partial<TapAttachment> = {}): TapAttachment {
  const whole = { ...defaultBridgePort('br0'), isUp: true, ...port };
  return { ...unconnectedAttachment('n'), isUp: true, bridge: whole, ...more };
}

function plan(
  wanted: TapAttachment,
  links: readonly IpLink[],
  allow = ['*'],
  ifname = '',
): TapPlan {
  return planTap(wanted, ifname || null, { links, vlans: [], allow, isMacvtapOpen: () => true });
}

function defined(line: string): TapAttachment {
  return parseDefinedTaps(line.split(' ')).attachments[0] ?? assert.fail('no tap');
}

test('the interface allow-list also applies to network backends that use no tap', () => {
  const check = (line: string, allow: string) => () =>
    checkNonTapBackendsAllowed(readCommandLine(line.split(' ')), [allow]);
  const redirected = '-netdev user,id=n -set netdev.n.type=tap';
  assert.throws(check('-netdev af-xdp,id=n,ifname=eth0', 'lan*'), /eth0, which .* does not allow/);
  assert.throws(check('-nic netmap,ifname=eth0', 'lan*'), /does not allow/);
  assert.throws(check(redirected, 'lan*'), /network n is changed by -set/);
  assert.doesNotThrow(check('-netdev af-xdp,id=n,ifname=lan0 -nic user', 'lan*'));
  assert.doesNotThrow(check(redirected, '*'));
});

test("the MTU of a new tap is chosen so that its bridge's MTU does not change", () => {
  const mtuOf = (mtu: number | null, ...links: IpLink[]): readonly unknown[] => {
    const { attachment, warnings } = plan(bridged({ mtu: 1500 }, { mtu }), links);
    return [attachment.mtu, warnings.length];
  };
  assert.deepEqual(mtuOf(null, bridge({ mtu: 9000 }), uplink(9000)), [9000, 0]);
  assert.deepEqual(mtuOf(1500, bridge({ mtu: 9000 }), uplink(9000)), [9000, 1]);
  assert.deepEqual(mtuOf(1500, bridge({ mtu: 8000 }), uplink(9000)), [1500, 0], 'set by hand');
  assert.deepEqual(mtuOf(9000, bridge(), uplink()), [9000, 0]);
  assert.deepEqual(mtuOf(9000, bridge()), [1500, 1]);
});

test("the MAC address of a new tap is chosen so that its bridge's address does not change", () => {
  const addressOf = (address: string, ...links: IpLink[]): unknown =>
    plan(bridged({}, { address }), links).attachment.address;
  assert.equal(addressOf('02:00:00:00:00:01', bridge(), uplink()), 'fe:ff:ff:ff:ff:ff');
  assert.equal(addressOf('fe:54:00:00:00:01', bridge(), uplink()), 'fe:54:00:00:00:01');
  assert.equal(addressOf('fe:54:00:00:00:01', bridge()), bridge().address);
});

test('a destination that cannot attach the VM to the network as the source does refuses it with the reason', () => {
  const macvtap = defined(`-nic tap,macvtap=eth0,mac=${MAC}`);
  const filtering = bridge({}, { vlan_filtering: 1, vlan_protocol: '802.1Q' });
  const staticEntries = [{ mac: bridge().address ?? '', vlan: null, isSticky: false }];
  const taken = link('mv', 'macvtap', { link: 'eth0', address: MAC });
  for (const [wanted, links, message] of [
    [bridged(), [], /no bridge of that name/],
    [bridged(), [bridge({ flags: [] })], /br0, which is down/],
    [bridged({ mtu: 9000 }, { mtu: 9000 }), [bridge()], /needs MTU 9000.* has MTU 1500/],
    [bridged({ filtering: '802.1Q' }), [bridge()], /must be 802.1Q and is off/],
    [bridged({ filtering: 'off' }), [filtering], /must be off and is 802.1Q/],
    [defined('-nic bridge,vlan=7'), [bridge()], /must be on and is off/],
    [bridged({ staticEntries }), [bridge()], /an address of the destination itself/],
    [macvtap, [], /macvtap on eth0, and the destination has no interface/],
    [macvtap, [link('eth0', 'veth'), taken], /mv is in use/],
  ] as const) {
    assert.throws(() => plan(wanted, links), { code: 'ERR_DWCP_INCOMPATIBLE', message });
  }
});

test("a VM gets only the interfaces that the destination allows, and never another VM's tap", () => {
  const tap = (details: object): IpLink =>
    link('t', 'tun', { master: 'office' }, { type: 'tap', persist: true, ...details });
  const bare = unconnectedAttachment('n');
  assert.equal(plan(bridged(), [bridge()], ['br*']).existing, null);
  assert.throws(() => plan(bridged(), [bridge()], ['br']), /br0, which the destination does not/);
  assert.throws(() => plan(bare, [tap({})], ['br*'], 't'), /office, which the destination does/);
  assert.equal(plan(bare, [tap({})], ['office'], 't').existing?.ifname, 't');
  for (const busy of [tap({ numqueues: 2 }), tap({ persist: false }), link('t', 'veth')]) {
    assert.throws(() => plan(bare, [busy], ['*'], 't'), /uses that name already/);
    assert.equal(plan({ ...bare, name: 't' }, [busy]).attachment.name, null);
  }
});

test("a peer's description of a tap cannot inject arguments into the ip command", () => {
  assert.deepEqual(attachmentSchema.parse(bridged()), bridged());
  for (const bad of [
    bridged({ name: '-force' }),
    bridged({ settings: { backup_port: 1 } }),
    bridged({}, { name: '../all' }),
    bridged({}, { macvtap: { parent: 'eth0', mode: 'passthru' } }),
    bridged({}, { extras: [{ kind: 'route', value: 'a\nlabel b' }] }),
  ]) {
    assert.throws(() => parseLaunch('qemu', { ...BARE_LAUNCH, attachments: [bad] }), {
      code: 'ERR_DWCP_PROTOCOL',
    });
  }
});

test('host commands issued concurrently are batched into one shell, and each gets its own output', async () => {
  const hostile = `it's "$HOME"; \\0 \n* \`id\``;
  const parent = (mark: string) => batchedOutputOf(['sh', '-c', 'echo $PPID', mark]);
  const [first, echoed, missing, failed, silent, last] = await Promise.all([
    parent('first'),
    batchedOutputOf(['printf', '%s', hostile]),
    batchedOutputOf(['/no/such/program']),
    batchedOutputOf(['sh', '-c', 'echo half; exit 3']),
    batchedOutputOf(['true']),
    parent('last'),
  ]);
  assert.deepEqual([echoed, missing, failed, silent], [hostile, null, null, '']);
  assert.equal(first, last);
  assert.notEqual(Number(first), process.pid);
  await assert.rejects(queryIprouteJson('/no/such/program'), /cannot read .* ENOENT/);
});

test('network backends without an id are numbered in the order in which QEMU creates them', () => {
  const line = '-net nic -net tap -nic user -nic bridge -nic none -netdev {"type":"tap","id":"j"}';
  const taps = tapOptions(readCommandLine(line.split(' ')));
  assert.deepEqual(
    taps.map(({ id, option }) => `${option.name} ${id}`),
    ['netdev j', 'nic #1', 'net #2'],
  );
});

test("VLANs and bridge port flags are read from a VM's definition, and removed from the arguments for QEMU", () => {
  const line = '-netdev bridge,id=n,br=lan,vlan=10,trunk=20:30-39,isolated=on,flood=off,mtu=9000';
  const { bridge: port, mtu } = defined(line);
  assert.deepEqual(
    [port?.name, port?.settings, mtu],
    ['lan', { isolated: true, flood: false }, 9000],
  );
  const fresh = [{ ifname: 't', vlans: [{ vlan: 1, flags: ['PVID', 'Egress Untagged'] }] }];
  assert.deepEqual(
    vlanChangeArgs(vlansOf(fresh, 't'), port?.vlans ?? []).map((args) => args.join(' ')),
    ['del vid 1', 'add vid 20', 'add vid 30-39', 'add vid 10 pvid untagged'],
  );
  const trunk = [{ ifname: 't', vlans: [{ vlan: 2, vlanEnd: 4094 }] }];
  assert.deepEqual(vlanChangeArgs([], vlansOf(trunk, 't')), [['add', 'vid', '2-4094']]);
  assert.equal(parseDefinedTaps(line.split(' ')).args[1], 'id=n,type=tap,script=no,downscript=no');
  const json = defined('-netdev {"type":"bridge","id":"n","isolated":true}');
  assert.deepEqual([json.bridge?.name, json.bridge?.settings], ['br0', { isolated: true }]);
});

test('a VM definition with incomplete or invalid tap settings is refused', () => {
  for (const [backend, message] of [
    ['tap', /default script/],
    ['tap,fd=7', /descriptor/],
    ['tap,macvtap=eth0', /needs mac=/],
    ['tap,script=no,vlan=3', /vlan= without br=/],
    ['bridge,vlan=4095', /bridge vlans/],
    ['bridge,trunk=9-3', /bridge vlans/],
    ['bridge,isolated=maybe', /on or off/],
  ] as const) {
    assert.throws(() => defined(`-nic ${backend}`), { code: 'ERR_DWCP_USAGE', message });
  }
});

test('interface names are read from the matches and hooks of firewall rules, but not from chain names', () => {
  const rules = `chain web { iifname { "a", "b" } drop; type filter hook ingress devices = { c, d } }
    -A web -i e -m physdev --physdev-out f -j web`;
  assert.deepEqual(parseRuleInterfaces(rules), ['a', 'b', 'c', 'd', 'e', 'f']);
});

test("a batched command that hangs is killed together with the batch's shell, and then run again on its own", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-shell-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const file = join(directory, 'pid');
  // The first run gives its shell the signal of the time-out, and hangs.
  const script = 'test -e "$0" && exec echo again; echo $$ > "$0"; kill -TERM $PPID; exec sleep 25';
  const output = batchedOutputOf(['sh', '-c', script, file]);
  await until(() => readTextOrEmpty(file) !== '', 'the command runs');
  const isSleeping = (): boolean =>
    readTextOrEmpty(`/proc/${Number(readTextOrEmpty(file))}/cmdline`) !== '';
  await until(() => !isSleeping(), 'it has ended', { withinMs: 20_000 });
  assert.equal(await output, 'again\n');
});
