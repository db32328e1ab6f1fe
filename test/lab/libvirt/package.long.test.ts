/** The Debian package on stock hosts: an upgrade under running domains, and then its removal. */
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { type LabHost, LOCAL_IMAGES } from '../../../bench/libvirt/cluster/host.ts';
import { type LibvirtCluster, withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { debianPackage } from '../../../bench/libvirt/cluster/software.ts';
import { keepsWriting, virtInstall } from '../../../bench/libvirt/cluster/virt-install.ts';
import { previousRelease } from '../../../bench/previous-release.ts';

const HOOK = '/etc/libvirt/hooks/qemu.d/dwcp';
const [WEB, DB] = [`${LOCAL_IMAGES}/web.qcow2`, `${LOCAL_IMAGES}/db.qcow2`];

test('lintian reports no error and no warning', async () => {
  const args = ['--fail-on', 'error,warning', await debianPackage()];
  const { status, stdout, error } = spawnSync('lintian', args, { encoding: 'utf8' });
  assert.equal(status, 0, error?.message ?? stdout);
});

test('the package of 0.4.0 is upgraded host by host while domains keep running and migrating', async (t) => {
  const release = previousRelease();
  if (typeof release !== 'string') return t.skip(release.whyNot);
  const script = join(release, 'scripts/package.mjs');
  const old = execFileSync(process.execPath, [script], { encoding: 'utf8' }).trim();
  await withLibvirtCluster({ dwcp: 'none' }, async (lab) => {
    const [a, b, c] = [lab.host('a'), lab.host('b'), lab.host('c')];
    await Promise.all(lab.hosts.map((host) => host.install(old)));
    await lab.startAgents();
    // A host that was set up before 0.3.0 has no log format in its configuration.
    await c.sh("sed -i '/^log:/,+1d' /etc/dwcp/agent.yaml; systemctl restart dwcp");
    await lab.settled();
    await Promise.all([adopt(a, 'web', WEB), adopt(c, 'db', DB)]);
    const migrate = async (from: string, to: string): Promise<void> => {
      const output = await lab.dwcp(
        from,
        'migrate',
        'web',
        '--to',
        to,
        '--disks',
        'auto',
        '--json',
      );
      const { receipt } = JSON.parse(output.slice(output.lastIndexOf('\n') + 1));
      assert.equal(receipt.verified, true, receipt.unverifiedReason);
      t.diagnostic(`web, ${from} to ${to}: ${receipt.memory}`);
      await keepsWriting(lab.host(to), WEB);
    };
    t.diagnostic(await upgrade(lab, a));
    await migrate('a', 'b');
    await migrate('b', 'a');
    await migrate('a', 'b');
    t.diagnostic(await upgrade(lab, b));
    t.diagnostic(await upgrade(lab, c));
    await migrate('b', 'c');
    for (const image of [WEB, DB]) assert.equal((await keepsWriting(c, image)).boots, 1);
    assert.match(await b.journal('-t', 'dwcp', '-o', 'cat'), /^VM "web": .* b to c completed/m);
    assert.match(await c.journal('-t', 'dwcp', '-o', 'cat'), /^\{"level":30,.*"vm":"web".*\}$/m);
    assert.match(await c.run('/usr/lib/dwcp/node', '--version'), /^v24\./);
  });
});

test('removing the package is refused, or prints recovery steps, if it would leave a domain unable to start', (t) =>
  withLibvirtCluster({}, async (lab) => {
    const [a, b, c] = [lab.host('a'), lab.host('b'), lab.host('c')];
    await Promise.all([adopt(a, 'web', WEB), adopt(b, 'db', DB)]);

    await t.test(
      'a purge is refused on a host with a managed domain, and the agent keeps running',
      async () => {
        const agent = await agentPid(a);
        assert.match(await refusal(a), /dwcp vm release web/);
        assert.equal(await agentPid(a), agent);
      },
    );

    await t.test(
      'removing the package from a host without VMs keeps the hook, and the host rejoins when it is reinstalled',
      async () => {
        assert.match(await apt(c, 'remove'), /dwcp group remove c.*hook stays/s);
        assert.equal(await agentPid(c), '0');
        assert.ok(existsSync(c.file(HOOK)));
        await c.install();
        await lab.settled();
      },
    );

    await t.test('a purge is refused on a host that the quorum depends on', async () => {
      await a.sh('systemctl stop dwcp');
      await lab.settled(['b', 'c']);
      assert.match(await refusal(c), /has no quorum/);
    });

    await t.test(
      'with the agent stopped, the commands in the refusal return the domain to libvirt and allow the purge',
      async () => {
        const qemu = a.qemuPid('web');
        await follow(a, await refusal(a));
        a.write('/var/lib/dwcp/a/disks/old/root.img', 'data');
        assert.match(await apt(a, 'purge'), /moved the cluster's CA.*kept \/var\/lib\/dwcp/s);
        assert.equal(a.qemuPid('web'), qemu);
        assert.equal(await leftovers(a), `${HOOK}\n/var/lib/dwcp/a/disks/old/root.img`);
        assert.match(await a.sh('tar -tf /var/backups/dwcp-ca-*.tar'), /ca\.key\.pem/);
        assert.equal(await a.virsh('list', '--autostart', '--name'), 'web');
        await a.sh('virsh destroy web; virsh start web');
      },
    );

    await t.test(
      'after a forced purge, a domain starts only once the printed commands have been run',
      async () => {
        await c.powerOff();
        assert.match(await refusal(b), /DWCP_FORCE_REMOVE=1/);
        const advice = await b.sh(
          'DWCP_FORCE_REMOVE=1 apt-get -qq -o Dpkg::Use-Pty=0 purge dwcp 2>&1 >/dev/null',
        );
        await keepsWriting(b, DB);
        await assert.rejects(b.sh('virsh destroy db; virsh start db'), /may be running on another/);
        await follow(b, advice);
        await b.virsh('start', 'db');
        assert.equal(await b.virsh('list', '--autostart', '--name'), 'db');
        assert.equal(await leftovers(b), '');
      },
    );

    await t.test(
      'a purged host can create a new cluster, and releasing its last domain lets a purge remove the hook',
      async () => {
        await b.install();
        await b.sh('dwcp init; dwcp vm adopt --libvirt db');
        await follow(b, await refusal(b));
        await apt(b, 'purge');
        assert.equal(await leftovers(b), '');
      },
    );
  }));

async function adopt(host: LabHost, name: string, image: string): Promise<void> {
  await virtInstall(host, name, image, { args: ['--autostart'] });
  await host.run('dwcp', 'vm', 'adopt', '--libvirt', name);
}

/** Resolves with dpkg's line about the two versions. */
async function upgrade(lab: LibvirtCluster, host: LabHost): Promise<string> {
  const untouched = async () => [
    host.pids(/ -name guest=/),
    await host.sh('cat /etc/dwcp/agent.yaml'),
  ];
  const [before, agent] = [await untouched(), await agentPid(host)];
  const output = await host.install();
  await lab.settled();
  assert.deepEqual(await untouched(), before);
  assert.notEqual(await agentPid(host), agent);
  await host.sh(`systemctl is-enabled dwcp
    systemctl is-active dwcp-vms
    mountpoint /var/lib/libvirt/qemu/ram`);
  return `${host.name}: ${/Unpacking.*/.exec(output)}`;
}

function agentPid(host: LabHost): Promise<string> {
  return host.sh('systemctl show --value -p MainPID dwcp');
}

function apt(host: LabHost, action: string): Promise<string> {
  return host.sh(`apt-get -qq -o Dpkg::Use-Pty=0 ${action} dwcp 2>&1`);
}

function refusal(host: LabHost): Promise<string> {
  return apt(host, 'purge').then(assert.fail, ({ stdout }) => stdout);
}

/** Runs the commands in a message, which are its indented lines. */
async function follow(host: LabHost, advice: string): Promise<void> {
  for (const command of new Set(advice.match(/^ {2}\w.*/gm))) await host.sh(command);
}

/** The lab itself has written the guard's stand-in. */
function leftovers(host: LabHost): Promise<string> {
  return host.sh("find /etc /usr/lib /var/lib -path '*dwcp*' ! -type d ! -name stand-in.conf");
}
