/** What a QEMU process needs of its host. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { readTextOrEmpty } from '../../../src/hypervisors/process/find.ts';
import { askTpm, hexOf, TPM2 } from '../../integration/qemu/tpm-driver.ts';
import type { Feature, Vm } from './feature.ts';

/** What each VM keeps in its TPM. */
const STORED = 'disk key';

const unprivileged: Feature = {
  name: 'a user that is not root, in a sandbox',
  needsRealRoot: true,
  equip: () => ({ args: ['-run-with', 'user=nobody', '-sandbox', 'on,obsolete=deny'] }),
  check: ({ pid }) => {
    const status = readTextOrEmpty(`/proc/${pid}/status`);
    assert.match(status, /^Uid:(\s+65534){4}$/m);
    assert.match(status, /^Gid:(\s+65534){4}$/m);
    assert.match(status, /^Seccomp:\s+2$/m);
  },
};

const tpm: Feature = {
  name: 'a TPM',
  equip: async ({ name, host }) => {
    mkdirSync(host.machine.file(`${name}.tpm`));
    const state = `${host.local}/${name}.tpm`;
    const places = ['--tpmstate', `dir=${state}`, '--ctrl', `type=unixio,path=${state}/socket`];
    await host.machine.run('swtpm', 'socket', '--tpm2', '--terminate', '--daemon', ...places);
    return {
      args: [
        ...['-chardev', `socket,id=swtpm,path=${state}/socket`],
        ...['-tpmdev', 'emulator,id=tpm,chardev=swtpm', '-device', 'tpm-tis,tpmdev=tpm'],
        ...['-qtest', `unix:${host.local}/${name}.qtest,server=on,wait=off`, '-qtest-log', 'none'],
      ],
    };
  },
  tune: (vm) => askTpm(qtestOf(vm), TPM2.startup, TPM2.defineIndex, TPM2.write(STORED)),
  check: async (vm) => {
    if (!vm.isRunning) return;
    // A TPM must be started after a reset of its VM, and refuses that at any other time.
    await askTpm(qtestOf(vm), TPM2.startup).catch(() => {});
    assert.match(await askTpm(qtestOf(vm), TPM2.read), new RegExp(hexOf(STORED)));
  },
};

/** All VMs ask for the same display, so it is often taken at the destination. */
const vnc: Feature = {
  name: 'VNC',
  equip: ({ host }) => ({ args: ['-vnc', `${host.machine.address}:0,to=99`] }),
  check: async ({ qmp, host }) => {
    const { service } = await qmp.ask<{ readonly service: string }>('query-vnc');
    const socket = connect(Number(service), host.machine.address);
    const [greeting] = await once(socket, 'data').finally(() => socket.destroy());
    assert.match(String(greeting), /^RFB /);
  },
};

const configurationFile: Feature = {
  name: 'a device from -readconfig',
  equip: ({ name, hosts }) => {
    const path = hosts.image(`${name}.cfg`);
    writeFileSync(path, '[device "configured"]\n  driver = "virtio-rng-pci"\n  period = "77"\n');
    return { args: ['-readconfig', path], devices: ['configured'] };
  },
  check: async ({ qmp }) => {
    const period = { path: '/machine/peripheral/configured', property: 'period' };
    assert.equal(await qmp.ask('qom-get', period), 77);
  },
};

const socketDirectory: Feature = {
  name: 'a socket in its own directory',
  equip: ({ name, host }) => {
    mkdirSync(host.machine.file(name));
    return { args: ['-serial', `unix:${host.local}/${name}/console,server=on,wait=off`] };
  },
  check: async ({ name, host }) => {
    const socket = connect(host.machine.file(`${name}/console`));
    await once(socket, 'connect').finally(() => socket.destroy());
  },
};

export const PROCESS_FEATURES: readonly Feature[] = [
  unprivileged,
  tpm,
  vnc,
  configurationFile,
  socketDirectory,
];

function qtestOf({ name, host }: Vm): string {
  return host.machine.file(`${name}.qtest`);
}
