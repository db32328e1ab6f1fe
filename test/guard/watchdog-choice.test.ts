/** Which watchdogs the guard chooses on made-up hosts, as `dwcp doctor` reports it. None is opened. */
import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { after, test } from 'node:test';
import { thisHost } from '../../src/cli/doctor/host.ts';
import { probeWatchdog } from '../../src/cli/doctor/watchdog.ts';

type Files = Readonly<Record<string, string>>;

const directory = mkdtempSync(join(tmpdir(), 'dwcp-watchdogs-'));
after(() => rmSync(directory, { recursive: true }));

const SOFTDOG = 'Software Watchdog';
const VIRTUAL: Files = { 'proc/cpuinfo': 'flags\t\t: fpu hypervisor lahf_lm' };
const NO_SOFTDOG: Files = { 'bin/modprobe': '#!/bin/sh\nexit 1' };
const IPMI: Files = {
  'sys/class/misc/watchdog/dev': '10:130',
  'sys/module/ipmi_watchdog/parameters/action': 'reset',
};

function device(number: number, identity: string, attributes: Files = {}): Files {
  const entries = Object.entries({ identity, ...attributes });
  const pathOf = (name: string): string => `sys/class/watchdog/watchdog${number}/${name}`;
  return Object.fromEntries(entries.map(([name, value]) => [pathOf(name), value]));
}

function systemd(timeout: string, path = ''): Files {
  const script = `#!/bin/sh\necho WatchdogDevice=${path}; echo RuntimeWatchdogUSec=${timeout}`;
  return { 'run/systemd/system/any': '', 'bin/systemctl': script };
}

function finding(files: Files, guardsList: string | null = null): string {
  const root = mkdtempSync(join(directory, 'host-'));
  for (const [path, text] of Object.entries({ 'bin/modprobe': '#!/bin/sh', ...files })) {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), `${text}\n`, { mode: 0o755 });
  }
  mkdirSync(join(root, 'proc/self/ns'), { recursive: true });
  symlinkSync('pid:[4026531836]', join(root, 'proc/self/ns/pid'));
  symlinkSync('user:[4026531837]', join(root, 'proc/self/ns/user'));
  const environment = { DWCP_GUARD_SYSTEM_ROOT: root, PATH: `${root}/bin:/usr/bin:/bin` };
  const { status, value, fix } = probeWatchdog({
    readText: () => guardsList,
    run: (program) => thisHost().run({ ...program, environment }),
  });
  return `${status} ${value}${fix === null ? '' : ` -> ${fix}`}`;
}

test('the guard takes softdog beside the best hardware watchdog', () => {
  const tco = device(0, 'iTCO_wdt');
  assert.equal(finding(tco), 'ok /dev/watchdog0 (iTCO_wdt) and softdog');
  assert.equal(finding({ ...tco, ...NO_SOFTDOG }), 'ok /dev/watchdog0 (iTCO_wdt)');
  assert.equal(finding({ ...tco, ...device(1, 'HPE') }), 'ok /dev/watchdog1 (HPE) and softdog');
  assert.equal(finding(IPMI), 'ok /dev/watchdog (IPMI) and softdog');
});

test('the doctor says why protected VMs would have to rely on softdog', () => {
  const inUse = { ...device(0, 'HPE', { state: 'active' }), ...device(1, SOFTDOG) };
  const cases: readonly (readonly [Files, RegExp])[] = [
    [{}, /no hardware watchdog/],
    [device(0, 'HPE', { nowayout: '1' }), /cannot be stopped/],
    [inUse, /is in use/],
    [{ ...inUse, ...systemd('30s') }, /claimed by systemd/],
    [device(0, 'iamt_wdt'), /only raises an alarm/],
    [device(0, 'other', { options: '0x8480' }), /only raises an alarm/],
    [{ ...IPMI, 'sys/module/ipmi_watchdog/parameters/action': 'none' }, /only raises an alarm/],
    [{ ...IPMI, ...systemd('30s') }, /IPMI\) is claimed by systemd/],
  ];
  for (const [files, reason] of cases)
    assert.match(finding(files), RegExp(`^warn .*${reason.source}.* rely on softdog`));
});

test('the devices that the running guard has open count as usable', () => {
  const active = { state: 'active' };
  const files = { ...device(0, 'HPE', active), ...device(1, SOFTDOG, active) };
  const list = 'saved /dev/watchdog0 /dev/watchdog1\0end\0';
  assert.equal(finding(files, list), 'ok /dev/watchdog0 (HPE) and softdog');
  assert.match(finding(files), /cannot protect VMs/);
});

test('a host that is itself a VM is not covered in a pause, and its iTCO needs softdog', () => {
  const hiddenFlag = { 'sys/class/dmi/id/sys_vendor': 'QEMU' };
  for (const virtual of [VIRTUAL, hiddenFlag])
    assert.match(finding({ ...virtual, ...device(0, 'i6300ESB') }), /^warn .* covers a pause/);
  assert.doesNotMatch(finding(VIRTUAL), /iTCO/);
  const onlyTco = { ...VIRTUAL, ...NO_SOFTDOG, ...device(0, 'iTCO_wdt') };
  assert.match(finding(onlyTco), /cannot protect VMs: a VM's iTCO may never fire/);
});

test('a softdog that is taken, or that systemd would take from a dead guard, protects nothing', () => {
  assert.match(finding(device(0, SOFTDOG, { state: 'active' })), /cannot protect VMs.* is in use/);
  assert.match(finding(device(0, SOFTDOG, { nowayout: '1' })), /cannot protect VMs.* stopped/);
  assert.match(finding(NO_SOFTDOG), /cannot protect VMs.* cannot be loaded/);
  for (const softdog of [{}, device(0, SOFTDOG)]) {
    assert.match(finding({ ...softdog, ...systemd('30s') }), /cannot protect.*RuntimeWatchdogSec/);
    assert.match(finding({ ...softdog, ...systemd('0') }), /rely on softdog/);
    assert.match(finding({ ...softdog, ...systemd('30s', '/dev/watchdog7') }), /rely on softdog/);
  }
  const silent = { ...systemd('0'), 'bin/systemctl': '#!/bin/sh\nexit 1' };
  assert.match(finding(silent), /cannot protect VMs: systemd does not say/);
  assert.match(finding({ '.dockerenv': '' }), /cannot protect VMs: it runs in a container/);
});
