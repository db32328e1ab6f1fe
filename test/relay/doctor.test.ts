import assert from 'node:assert/strict';
import { test } from 'node:test';
import { thisHost } from '../../src/cli/doctor/host.ts';
import { type DoctorReport, examineLibvirt } from '../../src/cli/doctor/report.ts';

const READY = {
  '/etc/libvirt/qemu.conf': `#migrate_tls_force = 1
migration_host = "127.0.1.2"
migration_address = "127.0.1.2" # for the relay
migration_port_min = 49200
migration_port_max = 49203`,
  '/etc/libvirt/libvirtd.conf': 'keepalive_interval = -1',
  '/proc/7/cmdline': 'node\0/usr/bin/dwcp\0relay\0--accept=127.0.1.2:49200-49203\0',
};

function examined(files: Readonly<Record<string, string>>, hasLibvirt = true): DoctorReport {
  return examineLibvirt({
    ...thisHost(),
    readText: (path) => files[path] ?? null,
    listDirectory: () => ['7'],
    access: () => (hasLibvirt ? 'usable' : 'absent'),
    isRoot: true,
    run: () => ({ succeeded: hasLibvirt, stdout: 'Running against daemon: 9.0.0\n', stderr: '' }),
  });
}

const fixes = ({ findings }: DoctorReport): string[] => findings.flatMap(({ fix }) => fix ?? []);

test('doctor reports no problem on a host that is ready for libvirt', () => {
  assert.deepEqual(fixes(examined(READY)), []);
});

test('doctor lists the ports in qemu.conf that the relay does not accept', () => {
  const report = examined({
    ...READY,
    '/proc/7/cmdline': READY['/proc/7/cmdline'].replace('49203', '49201'),
  });
  assert.equal(report.ok, false);
  assert.deepEqual(fixes(report), ['dwcp relay ... --accept 127.0.1.2:49200-49203']);
});

test('doctor lists what to install on a bare host, and does not mention a relay', () => {
  const report = examined({}, false);
  assert.equal(report.ok, false);
  assert.match(fixes(report).join(), /apt-get/);
  assert.doesNotMatch(fixes(report).join(), /relay|migration_host|keepalive/);
});

test('doctor lists the settings that a host with a relay needs', () => {
  const report = examined({ '/proc/7/cmdline': READY['/proc/7/cmdline'] });
  assert.match(fixes(report).join(), /migration_host.*keepalive_interval/);
});
