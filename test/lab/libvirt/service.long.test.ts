/** The packaged agent under the systemd of each supported Debian release. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type LabHost, LOCAL_IMAGES } from '../../../bench/libvirt/cluster/host.ts';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { virtInstall } from '../../../bench/libvirt/cluster/virt-install.ts';
import type { Finding } from '../../../src/cli/doctor/finding.ts';
import { until } from '../../util/until.ts';

const CONFIG = '/etc/dwcp/agent.yaml';
const MISTYPE = `echo 'fencng: {}' >> ${CONFIG}`;
const RESTORE = 'cp -a /root/dwcp /etc';
const REINSTALL = 'dpkg -i /root/dwcp.deb 2>&1';

const CHECKS: Readonly<Record<string, (host: LabHost) => Promise<void>>> = {
  async 'a permanent fault fails the service without a restart loop, and the cause is logged as an error'(
    host,
  ) {
    const faults = [
      [MISTYPE, /fencng/],
      ['rm /etc/dwcp/a.key.pem', /a\.key\.pem/],
      [`sed -i s/:7003/:7002/ ${CONFIG}`, /EADDRINUSE/],
    ] as const;
    for (const [fault, cause] of faults) {
      await host.sh(fault);
      await assert.rejects(host.sh('systemctl restart dwcp'));
      assert.equal(await property(host, 'ActiveState'), 'failed');
      await logs(host, 'err', cause);
      assert.match((await doctor(host)).value, cause);
      await host.sh(RESTORE);
    }
    await host.sh('systemctl restart dwcp; dwcp status');
  },

  async 'systemd restarts the agent until its listen address exists, and after a crash'(host) {
    await host.sh(`sed -i s/127.0.0.1:7003/192.0.2.1:7003/ ${CONFIG}`);
    await assert.rejects(host.sh('systemctl restart dwcp'));
    await host.sh('ip address add 192.0.2.1 dev lo');
    const isActive = async () => (await property(host, 'ActiveState')) === 'active';
    await until(isActive);
    const crashed = await property(host, 'MainPID');
    await host.sh(`${RESTORE}; kill -KILL ${crashed}`);
    await until(async () => (await property(host, 'MainPID')) !== crashed && (await isActive()));
  },

  async 'the guard comes back after a kill, a stop and an upgrade'(host) {
    const guardPid = () => host.sh('systemctl show --value -p MainPID dwcp-guard');
    const agentPid = await property(host, 'MainPID');
    for (const fault of [
      'systemctl kill -s KILL dwcp-guard',
      'systemctl stop dwcp-guard',
      REINSTALL,
    ]) {
      assert.equal(await property(host, 'MainPID'), agentPid);
      const before = await guardPid();
      await host.sh(fault);
      await until(async () => !['0', before].includes(await guardPid()), `a guard after ${fault}`);
    }
  },

  async 'the fixes of dwcp doctor repair a stopped, disabled, masked or outdated unit'(host) {
    const faults = [
      'systemctl stop dwcp',
      'systemctl disable dwcp',
      'systemctl mask --now dwcp',
      'dwcp service | grep -v Type= > /etc/systemd/system/dwcp.service; systemctl reenable dwcp',
    ];
    for (const fault of faults) {
      await host.sh(fault);
      await host.sh((await doctor(host)).fix ?? assert.fail(`the doctor overlooks: ${fault}`));
      assert.equal((await doctor(host)).status, 'ok', fault);
    }
  },

  async 'journal entries name their VM, and QEMU does not inherit NOTIFY_SOCKET'(host) {
    await virtInstall(host, 'web', `${LOCAL_IMAGES}/web.qcow2`);
    await host.sh('dwcp vm adopt --libvirt web');
    await assert.rejects(host.sh('dwcp migrate web --to nowhere'));
    await host.sh(`dwcp vm stop web --force
      dwcp vm define bare -- -machine q35 -accel tcg -m 64M -nodefaults -display none
      dwcp vm start bare`);
    await logs(host, 'info', /"web": was adopted.*"web": was stopped.*"bare": is running/s);
    await logs(host, 'warning', /^VM "web": could not be migrated.*nowhere/m);
    assert.doesNotMatch(
      await host.sh('cat /proc/$(pgrep -n qemu-system)/environ'),
      /NOTIFY_SOCKET/,
    );
  },

  async 'an upgrade does not restart the agent if policy-rc.d forbids it, its configuration is broken or it is stopped'(
    host,
  ) {
    const agent = await property(host, 'MainPID');
    host.write('/usr/sbin/policy-rc.d', '#!/bin/sh\nexit 101\n', 0o755);
    await host.sh(`${REINSTALL}; rm /usr/sbin/policy-rc.d`);
    assert.match(await host.sh(`${MISTYPE}; ${REINSTALL}; ${RESTORE}`), /fencng.*keeps running/s);
    assert.equal(await property(host, 'MainPID'), agent);
    await host.sh(`systemctl stop dwcp; ${REINSTALL}`);
    assert.equal(await property(host, 'ActiveState'), 'inactive');
  },

  async 'without a running systemd, a purge is still refused while VMs exist, and a forced purge and an install work'(
    host,
  ) {
    const offline = (script: string): Promise<string> =>
      host.run('unshare', '--mount', 'sh', '-ec', `mount -t tmpfs none /run/systemd; ${script}`);
    await assert.rejects(offline('dpkg --purge dwcp'), /on this host: bare, web/);
    await offline(`DWCP_FORCE_REMOVE=1 dpkg --purge dwcp; ${REINSTALL}`);
    assert.equal(await host.sh('find /etc/systemd -name dwcp.service'), '');
  },
};

for (const release of [13, 12] as const) {
  test(`the agent's systemd service on Debian ${release}`, (t) =>
    withLibvirtCluster({ hosts: ['a'], release }, async (lab) => {
      await lab.host('a').sh('cp -a /etc/dwcp /root');
      for (const [name, check] of Object.entries(CHECKS)) {
        await t.test(name, () => check(lab.host('a')));
      }
    }));
}

function property(host: LabHost, name: string): Promise<string> {
  return host.run('systemctl', 'show', '--value', '-p', name, 'dwcp');
}

async function logs(host: LabHost, priority: string, pattern: RegExp): Promise<void> {
  const seen = () => host.journal('-t', 'dwcp', '-p', priority, '-o', 'cat');
  await until(async () => pattern.test(await seen()), `${pattern} is logged`, {
    seen,
    everyMs: 500,
  });
}

async function doctor(host: LabHost): Promise<Finding> {
  const { findings } = JSON.parse(await host.sh('dwcp doctor --json || true'));
  return findings.find(({ name }: Finding) => name === 'service');
}
