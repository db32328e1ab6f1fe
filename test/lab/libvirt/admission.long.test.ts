/** A stock host that lacks what a domain needs refuses it, on every occasion and by name. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';

const SECRET = '11111111-2222-4333-8444-555555555555';
const DISC = '/var/lib/libvirt/images/setup.iso';
const ignore = (): void => {};
const nic = (type: string, name: string): string =>
  `<interface type='${type}'><source ${type}='${name}'/><model type='e1000'/><rom enabled='no'/></interface>`;

test('a host accepts a domain only once it has every network, secret and file that the domain needs', async (t) => {
  await withLibvirtCluster(
    { hosts: ['a', 'b'], qemuConf: { dynamic_ownership: 0 } },
    async (lab) => {
      const [a, b] = [lab.host('a'), lab.host('b')];
      const [network, secret, image] = [
        `${lab.shared}/net.xml`,
        `${lab.shared}/secret.xml`,
        `${lab.shared}/vm.luks`,
      ];
      writeFileSync(
        network,
        "<network><name>dmz</name><forward mode='bridge'/><bridge name='br8'/></network>",
      );
      writeFileSync(secret, `<secret><uuid>${SECRET}</uuid></secret>`);
      const define = `virsh 'net-define ${network}; secret-define ${secret}'; ip link add br7 up type bridge; ip address add 10.99.0.1/32 dev lo`;
      const activate = `virsh 'net-start dmz; secret-set-value ${SECRET} --base64 ${btoa('example')}'`;
      const bridge = 'ip link add br8 up type bridge';
      await a.sh(`${define}; ${bridge}; ${activate}; truncate -s 1M ${DISC}
      qemu-img create -f luks --object secret,id=s,data=example -o key-secret=s,iter-time=10 ${image} 4M; chmod 666 ${image}`);
      await lab.launch('a', {
        name: 'vm',
        sharedRam: 'file',
        more: "<cpu mode='custom' check='partial'><model>kvm64</model><feature policy='disable' name='vme'/></cpu>",
        devices: `${nic('bridge', 'br7')}${nic('network', 'dmz')}
        <serial type='tcp'><source mode='bind' host='10.99.0.1' service='4555'/></serial>
        <disk type='file' device='cdrom'><source file='${DISC}'/><target dev='hdc'/></disk>
        <disk type='file'><source file='${image}'/><target dev='vdb'/>
          <encryption format='luks'><secret type='passphrase' uuid='${SECRET}'/></encryption></disk>`,
      });
      const agent = lab.client('a');
      await agent.adoptDomain({ name: 'vm', sharedDisks: [lab.shared] });
      const check = () => agent.checkMove('vm', { to: 'b' });

      await t.test(
        'both the dry run and the migration list everything that the destination lacks',
        async () => {
          const message =
            /^b cannot take "vm" from a: .*network dmz.*secret 1111.*setup.iso.*br7.*10.99.0.1/;
          const refusal = { code: 'ERR_DWCP_INCOMPATIBLE', message, hint: /--disks auto/ };
          await assert.rejects(check(), refusal);
          await assert.rejects(agent.migrate('vm', { to: 'b' }, ignore), refusal);
        },
      );

      await t.test(
        'an inactive network, a secret without a value or an unwritable image at the destination is refused',
        async () => {
          await b.sh(define);
          await assert.rejects(check(), /dmz is not active.*does not have a value/);
          await b.sh(`${bridge}; ${activate}; ip link delete br8; chmod 600 ${image}`);
          await assert.rejects(check(), /vm.luks is not writable for QEMU's user.*br8 is missing/);
          await b.sh(`${bridge}; chmod 666 ${image}`);
          await agent.checkMove('vm', { to: 'b', disks: 'auto' });
        },
      );

      await t.test(
        'a cutover is refused if a file or bridge at the destination was replaced while the migration was held',
        async () => {
          await b.sh(`truncate -s 1M ${DISC}`);
          const { migrationId } = await agent.hold('vm', { to: 'b' }, ignore);
          const cutover = () => agent.cutover(migrationId, ignore);
          await b.sh(
            `mv ${DISC} ${DISC}.old; cp ${DISC}.old ${DISC}; ip link delete br7; ip link add br7 up type bridge`,
          );
          await assert.rejects(cutover(), /setup.iso was replaced.*vnet0 is no longer on br7/);
          await b.sh(`mv ${DISC}.old ${DISC}; ip link set vnet0 master br7`);
          await cutover();
          await lab.countsOn('b', 'vm');
        },
      );

      await t.test('starting a domain skips a host that lacks its bridge', async () => {
        await agent.stopVm('vm', true);
        await a.sh('ip link delete br7');
        await assert.rejects(
          agent.startVm('vm', 'a'),
          /cannot start on a: the bridge br7 is missing/,
        );
        assert.equal(await agent.startVm('vm'), 'b');
      });
    },
  );
});
