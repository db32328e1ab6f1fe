import assert from 'node:assert/strict';
import { test } from 'node:test';
import { shownDevicesOf } from '../../src/actors/definitions/devices.ts';
import { argumentsWithoutSecrets } from '../../src/actors/definitions/secrets.ts';

const SECRET_OPTIONS = [
  ['-object', 'secret,id=s0,data=S3CRET,,S3CRET,format=raw'],
  ['--object', '{"qom-type":"secret","id":"s0","data":"S3CRET\\"S3CRET"}'],
  ['-set', 'object.s0.data=S3CRET'],
  ['-spice', 'port=5900,password=S3CRET'],
  ['-iscsi', 'user=ada,password=S3CRET'],
  ['-drive', 'file=https://ada:S3CRET/@S3CRET@server/disk,readonly=on'],
  ['-drive', 'file=iscsi://ada%S3CRET@server/iqn/1'],
  ['-drive', 'file=rbd:pool/disk:id=ada:key=S3CRET=='],
  ['-cdrom', 'https://server/disc.iso?X-Amz-Signature=S3CRET'],
  ['-drive', 'file.driver=https,file.url=https://server/disk,file.cookie=a=S3CRET'],
  ['-hda', 'json:{"file":{"driver":"https","cookie":"S3CRET"}}'],
  ['-fw_cfg', 'name=opt/com.coreos/config,string=S3CRET'],
  ['-smbios', 'type=11,value=io.systemd.credential:root=S3CRET'],
  ['-append', 'quiet oauth.client_secret=S3CRET'],
  ['-append', 'quiet rootpassword=S3CRET systemd.set_credential=a:S3CRET'],
];

test("no secret on QEMU's command line is shown, and what only names a secret is", () => {
  for (const option of SECRET_OPTIONS) {
    const spec = { kind: 'qemu', args: option, sharedDisks: [], localDisks: [] } as const;
    assert.doesNotMatch(JSON.stringify(shownDevicesOf(spec, null)), /S3CRET/);
  }
  const harmless = [
    ...['-vnc', ':1,password=on,password-secret=s0', '-object', 'secret,id=s0,file=/etc/key'],
    ...['-drive', 'file=nbd+unix:///d?socket=@RUN@/nbd,encrypt.key-secret=s0,data-file=/d'],
  ];
  assert.deepEqual(argumentsWithoutSecrets(harmless), harmless);
});

test("a QEMU's disks are those that it last wrote to, and its networks have their cards", () => {
  const args = [
    ...['-drive', 'file=/san/a,format=raw', '-hdb', '/vms/b', '-cdrom', '/iso/c'],
    ...['-netdev', 'bridge,id=n0,br=br0', '-device', 'e1000,netdev=n0,mac=52:54:00:00:00:01'],
  ];
  const spec = { kind: 'qemu', args, sharedDisks: ['/san/a'], localDisks: ['/vms/b'] } as const;
  const overlay = { drive: 'd1', file: '/vms/b.snap', host: 'a', formerFiles: ['/vms/b'] };
  const { disks, networks } = shownDevicesOf(spec, { images: [overlay] } as never);
  assert.deepEqual(disks, [
    { name: null, source: '/san/a', access: 'shared' },
    { name: 'd1', source: '/vms/b.snap', access: 'local' },
    { name: null, source: '/iso/c', access: 'read-only' },
  ]);
  assert.deepEqual(networks, [{ source: 'bridge br0', model: 'e1000', mac: '52:54:00:00:00:01' }]);
});

test('a domain is shown with its disks and networks, and without its secrets', () => {
  const xml = `<domain type='kvm' xmlns:qemu='http://libvirt.org/schemas/domain/qemu/1.0'>
    <name>web</name>
    <metadata><app:password xmlns:app='urn:app'>S3CRET</app:password></metadata>
    <sysinfo type='smbios'><oemStrings><entry>S3CRET</entry></oemStrings></sysinfo>
    <sysinfo type='fwcfg'><entry name='opt/config'>S3CRET</entry></sysinfo>
    <devices>
      <disk type='file'><source file='/san/web'/><target dev='vda'/></disk>
      <disk type='file'><source file='/vms/web'/><target dev='vdb'/></disk>
      <disk type='network' device='cdrom'>
        <source protocol='https' name='disc.iso' query='sig=S3CRET'>
          <cookies><cookie name='session'>S3CRET</cookie></cookies>
        </source>
        <target dev='sda'/>
      </disk>
      <interface type='bridge'><source bridge='br0'/><model type='virtio'/></interface>
      <graphics type='vnc' passwd='S3CRET' keymap='de'/>
    </devices>
    <qemu:commandline>
      <qemu:arg value='-object'/><qemu:arg value='secret,id=s0,data=S3CRET'/>
      <qemu:env name='API_TOKEN' value='S3CRET'/>
    </qemu:commandline>
  </domain>`;
  const place = { host: 'a', epoch: 1, isSaved: false, sharedDisks: ['/san/web'] };
  const shown = shownDevicesOf({ kind: 'libvirt', uuid: 'u', xml, ...place }, null);
  assert.doesNotMatch(JSON.stringify(shown), /S3CRET/);
  assert.match(JSON.stringify(shown.definition), /passwd='\(hidden\)' keymap='de'/);
  assert.deepEqual(shown.disks, [
    { name: 'vda', source: '/san/web', access: 'shared' },
    { name: 'vdb', source: '/vms/web', access: 'local' },
    { name: 'sda', source: 'https:disc.iso', access: 'read-only' },
  ]);
  assert.deepEqual(shown.networks, [{ source: 'bridge br0', model: 'virtio', mac: null }]);
});
