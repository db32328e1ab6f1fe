/** Network cards, as the host's kernel and the switch see them. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, openSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { until } from '../../util/until.ts';
import { MTU } from '../hosts.ts';
import type { Feature, StartedVm, Vm } from './feature.ts';

interface Link {
  readonly ifname: string;
  readonly address: string;
  readonly mtu: number;
  readonly master?: string;
  readonly link?: string;
  readonly linkinfo?: {
    readonly info_kind: string;
    readonly info_slave_data?: { readonly isolated: boolean };
  };
}

const bridge: Feature = {
  name: 'an isolated bridge port with jumbo frames',
  equip: (vm) => {
    const script = [
      '#!/bin/sh -e',
      `ip link set "$1" mtu ${MTU} master br0 up`,
      'bridge link set dev "$1" isolated on',
    ];
    const { local, machine } = vm.host;
    writeFileSync(machine.file(`${vm.name}.ifup`), script.join('\n'), { mode: 0o755 });
    const tap = `ifname=${vm.name},script=${local}/${vm.name}.ifup,downscript=no`;
    return { args: nicArgs('bridged', tap, macOf(vm, 1)) };
  },
  check: async (vm) => {
    const links = await linksOn(vm);
    const { mtu, master, linkinfo } = links.find(({ ifname }) => ifname === vm.name) ?? {};
    assert.deepEqual([mtu, master, linkinfo?.info_slave_data?.isolated], [MTU, 'br0', true]);
    assert.equal(links.find(({ ifname }) => ifname === 'br0')?.mtu, MTU);
    await reachesSwitch(vm, macOf(vm, 1));
  },
  leftovers: async (vm) => (await linksOn(vm)).filter(({ ifname }) => ifname === vm.name),
};

const macvtap: Feature = {
  name: 'a macvtap',
  needsRealRoot: true,
  equip: async (vm) => {
    const [name, mac] = [`${vm.name}v`, macOf(vm, 2)];
    vm.host.machine.ip(`link add name ${name} link br0 address ${mac} up type macvtap mode bridge`);
    return { args: nicArgs('direct', 'fd=3', mac), descriptor: await openMacvtap(vm, name) };
  },
  check: async (vm) => {
    const found = (await macvtapsOn(vm)).map(({ link, linkinfo }) => [link, linkinfo?.info_kind]);
    assert.deepEqual(found, [['br0', 'macvtap']]);
    await reachesSwitch(vm, macOf(vm, 2));
  },
  // The one that the operator made stays.
  leftovers: (vm) => (vm.host === vm.home ? [] : macvtapsOn(vm)),
};

export const NETWORK_FEATURES: readonly Feature[] = [bridge, macvtap];

function nicArgs(id: string, tap: string, mac: string): readonly string[] {
  const device = `virtio-net-pci,netdev=${id},mac=${mac},romfile=`;
  return ['-netdev', `tap,id=${id},${tap}`, '-device', device];
}

function macOf({ seed }: Vm, nicIndex: number): string {
  const bytes = Buffer.of(0x52, 0x54, nicIndex, seed >> 16, seed >> 8, seed);
  return bytes.toString('hex').replace(/..(?!$)/g, '$&:');
}

/** The nodes in /dev are named by interface index, which is not unique across hosts. */
async function openMacvtap({ host }: Vm, name: string): Promise<number> {
  const numbers = await host.machine.run('sh', '-c', `cat /sys/class/net/${name}/macvtap/*/dev`);
  const directory = mkdtempSync(join(tmpdir(), 'dev-'));
  // The temporary directory may be mounted with nodev.
  execFileSync('mount', ['-t', 'tmpfs', 'dev', directory]);
  execFileSync('mknod', [join(directory, name), 'c', ...numbers.trim().split(':')]);
  const descriptor = openSync(join(directory, name), 'r+');
  execFileSync('umount', ['--lazy', directory]);
  return descriptor;
}

async function linksOn({ host }: Vm): Promise<readonly Link[]> {
  return JSON.parse(await host.machine.run('ip', '-json', '-details', 'link')) as Link[];
}

async function macvtapsOn(vm: Vm): Promise<readonly Link[]> {
  return (await linksOn(vm)).filter(({ address }) => address === macOf(vm, 2));
}

/** Has the card announce itself until the switch knows it on the port of the VM's host. */
async function reachesSwitch({ qmp, host, isRunning }: StartedVm, mac: string): Promise<void> {
  if (!isRunning) return;
  const isLearnt = async (): Promise<boolean> => {
    await qmp.ask('announce-self', { initial: 50, max: 50, rounds: 1, step: 1 });
    return execFileSync('bridge', ['fdb', 'show', 'dev', host.machine.port]).includes(mac);
  };
  await until(isLearnt, `the switch hears ${mac} from ${host.id}`, { everyMs: 100 });
}
