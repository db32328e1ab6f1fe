/** Debian's fence agents, with `fence_ipmilan` against a simulated BMC on loopback. */
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { machine, tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, type TestContext, test } from 'node:test';
import type { FenceDevice, PowerState } from '../../src/ports/vms.ts';
import { checkFenceDevice, powerOff } from '../../src/system/fencing-command.ts';
import { checkout } from '../../src/util/checkout.ts';
import { toPromise } from '../../src/util/promised.ts';
import { until } from '../util/until.ts';

/** Debian 13 has a package for each agent. */
const FETCH = `import { CODENAME, fetched } from './scripts/debian-packages.mjs';
  const agents = CODENAME === 'bookworm' ? ['fence-agents'] : ['fence-agents-ipmilan', 'fence-agents-scsi', 'fence-agents-common'];
  console.log(fetched('fence-agents', 'openipmi', ['ipmitool', ...agents], 'The tests of fence agents need it.'));`;
const tools = execFileSync(process.execPath, ['--input-type=module', '--eval', FETCH], {
  cwd: checkout,
  encoding: 'utf8',
}).trim();
process.env['PYTHONPATH'] = `${tools}/usr/share/fence:${tools}/usr/lib/python3/dist-packages`;
process.env['LD_LIBRARY_PATH'] = `${tools}/usr/lib/${machine()}-linux-gnu`;

const PASSWORD = 'bmc-secret';
const directory = mkdtempSync(join(tmpdir(), 'dwcp-bmc-'));
after(() => rmSync(directory, { recursive: true }));

const statusOf = (device: FenceDevice): Promise<PowerState> =>
  toPromise((done) => checkFenceDevice(device, done));
const fence = (device: FenceDevice): Promise<void> => toPromise((done) => powerOff(device, done));

async function freeUdpPort(): Promise<number> {
  const socket = createSocket('udp4').bind(0, '127.0.0.1');
  await once(socket, 'listening');
  const { port } = socket.address();
  await once(socket.close(), 'close');
  return port;
}

/** Starts the BMC of a host that is on. One that does not obey still accepts the command. */
async function startBmc(t: TestContext, { obeys }: { obeys: boolean }): Promise<FenceDevice> {
  const port = await freeUdpPort();
  const home = join(directory, String(port));
  mkdirSync(home);
  const files = {
    power: 'power:1\n',
    chassis: `#!/bin/sh
      case "$*" in
        *'get power') cat ${home}/power ;;
        *'set power 0') ${obeys ? `echo power:0 > ${home}/power` : ''} ;;
      esac\n`,
    'lan.conf': `name "bmc"
      set_working_mc 0x20
      startlan 1
        addr 127.0.0.1 ${port}
        priv_limit admin
        allowed_auths_admin md5
        guid ${'a'.repeat(32)}
      endlan
      chassis_control "${home}/chassis 0x20"
      user 2 true "dwcp" "${PASSWORD}" admin 10 md5\n`,
    commands: 'mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 1 1 1 0x9f 1 1\nmc_enable 0x20\n',
  };
  for (const [name, text] of Object.entries(files))
    writeFileSync(join(home, name), text, { mode: 0o700 });
  const args = ['-n', '-c', 'lan.conf', '-f', 'commands', '-s', home];
  const bmc = spawn(`${tools}/usr/bin/ipmi_sim`, args, { cwd: home, stdio: 'ignore' });
  t.after(() => bmc.kill('SIGKILL'));
  const address = `0100007F:${port.toString(16).toUpperCase().padStart(4, '0')}`;
  await until(() => readFileSync('/proc/net/udp', 'utf8').includes(address));
  return {
    agent: `${tools}/usr/sbin/fence_ipmilan`,
    ipmitool_path: `${tools}/usr/bin/ipmitool`,
    ip: '127.0.0.1',
    ipport: port,
    lanplus: true,
    cipher: 3,
    username: 'dwcp',
    password: PASSWORD,
    power_wait: 0,
  };
}

test('fence_ipmilan reports a host as on, powers it off, and also succeeds if it is off already', async (t) => {
  const device = await startBmc(t, { obeys: true });
  assert.equal(await statusOf(device), 'on');
  await fence(device);
  assert.equal(await statusOf(device), 'off');
  await fence(device);
});

test('a BMC that accepts the command and leaves the host on has not fenced it', async (t) => {
  const device = await startBmc(t, { obeys: false });
  await assert.rejects(fence({ ...device, power_timeout: 1 }), /waiting to power OFF/);
});

test('a wrong password is an error that does not show it, and never counts as off', async (t) => {
  const device = { ...(await startBmc(t, { obeys: true })), password: 'mistyped', verbose: true };
  for (const action of [statusOf, fence])
    await assert.rejects(action(device), /^(?!.*mistyped).*ended with 1/s);
});

test('false and "no" leave an option off that the agent only tests for presence', async (t) => {
  const device = { ...(await startBmc(t, { obeys: true })), sudo_path: '/bin/false' };
  await assert.rejects(statusOf({ ...device, use_sudo: true }));
  for (const off of [false, 'no']) assert.equal(await statusOf({ ...device, use_sudo: off }), 'on');
});

test('fence_scsi is refused, because it needs unfencing', async () => {
  await assert.rejects(fence({ agent: `${tools}/usr/sbin/fence_scsi` }), /needs unfencing/);
});
