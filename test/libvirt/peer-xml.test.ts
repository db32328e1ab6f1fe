import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { type PeerXmlChecks, peerXmlChecks } from '../../src/hypervisors/libvirt/real/peer-xml.ts';
import type { LibvirtAllowed } from '../../src/ports/libvirt/daemon.ts';
import { parseXml } from '../../src/protocols/libvirt/xml.ts';
import { readQcow2Links } from '../../src/protocols/vmm/disks/qcow2-links.ts';
import { fc } from '../util/fast-check.ts';

const ID = { name: 'vm1', uuid: '11111111-2222-4333-8444-555555555555' };
const images = mkdtempSync(join(tmpdir(), 'dwcp-images-'));
const outside = mkdtempSync(join(tmpdir(), 'dwcp-outside-'));
const SECRET = join(outside, 'secret');
writeFileSync(SECRET, '');
after(() => {
  for (const directory of [images, outside]) rmSync(directory, { recursive: true });
});

function checksOf(allow: LibvirtAllowed = {}): PeerXmlChecks {
  const socket = `${outside}/run/libvirt/libvirt-sock`;
  const libvirt = { socket, allow: { paths: [images], ...allow } };
  return peerXmlChecks({ libvirt, network: { allow: ['br*'] } });
}

const domainOf = (body: string) =>
  parseXml(`<domain type='kvm' id='3'><name>vm1</name><uuid>${ID.uuid}</uuid>${body}</domain>`);
const check = (body: string, allow?: LibvirtAllowed): void =>
  checksOf(allow).checkXml(domainOf(body), ID);
const checkFiles = (body: string): Promise<void> => checksOf().checkXmlAndFiles(domainOf(body));

const devices = (xml: string): string => `<devices>${xml}</devices>`;
const disk = (file: string, more = ''): string =>
  devices(`<disk type='file'><driver type='qcow2'/><source file='${file}'/>${more}</disk>`);

function qcow2(backing: string, format = 'qcow2', features = 0): Buffer {
  const head = Buffer.alloc(1024);
  const fields = {
    0: 0x514649fb,
    4: 3,
    12: 256,
    16: backing.length,
    76: features,
    100: 104,
    104: 0xe2792aca,
    108: format.length,
  };
  for (const [at, value] of Object.entries(fields)) head.writeUInt32BE(value, Number(at));
  head.write(format, 112);
  head.write(backing, 256);
  return head;
}

function image(name: string, content: Buffer): string {
  writeFileSync(join(images, name), content);
  return join(images, name);
}

test('the XML of a running domain created by virt-install is accepted', () => {
  check(`<metadata><o:libosinfo xmlns:o='http://libosinfo.org/'><o:os id='http://debian.org/12'/></o:libosinfo></metadata>
    <description>web/db</description><memory unit='KiB'>1048576</memory><vcpu placement='static'>2</vcpu>
    <memoryBacking><source type='memfd'/><access mode='shared'/></memoryBacking>
    <resource><partition>/machine</partition></resource>
    <os firmware='efi'><type arch='x86_64' machine='pc-q35-7.2'>hvm</type><boot dev='hd'/>
      <loader readonly='yes' type='pflash'>/usr/share/OVMF/OVMF_CODE_4M.fd</loader>
      <nvram template='/usr/share/OVMF/OVMF_VARS_4M.fd'>/var/lib/libvirt/qemu/nvram/vm1_VARS.fd</nvram></os>
    <features><acpi/><vmport state='off'/></features><cpu mode='custom'><model>EPYC</model></cpu>
    <clock offset='utc'><timer name='rtc' tickpolicy='catchup'/></clock><on_crash>destroy</on_crash>
    <devices><emulator>/usr/bin/qemu-system-x86_64</emulator>
      <disk type='file' device='disk'><driver name='qemu' type='qcow2'/><source file='${images}/new' index='1'/>
        <backingStore/><target dev='vda' bus='virtio'/><iotune><read_iops_sec>9</read_iops_sec></iotune></disk>
      <disk type='file' device='cdrom'><target dev='sda' bus='sata'/><readonly/></disk>
      <controller type='pci' model='pcie-root-port'><model name='pcie-root-port'/><target chassis='1'/></controller>
      <interface type='bridge'><mac address='52:54:00:00:00:01'/><source bridge='br0'/><target dev='vnet0'/></interface>
      <console type='pty' tty='/dev/pts/1'><source path='/dev/pts/1'/><target type='serial'/></console>
      <channel type='unix'><source mode='bind' path='/var/lib/libvirt/qemu/channel/target/domain-3-vm1/agent'/></channel>
      <graphics type='vnc' port='5900' passwd='a/b'><listen type='address' address='127.0.0.1'/></graphics>
      <tpm model='tpm-crb'><backend type='emulator' version='2.0'/></tpm><input type='tablet' bus='usb'/>
      <rng model='virtio'><backend model='random'>/dev/urandom</backend></rng><audio id='1' type='none'/>
      <video><model type='qxl'/></video><redirdev bus='usb' type='spicevmc'/><memballoon model='virtio'/>
    </devices>
    <seclabel type='dynamic' model='dac' relabel='yes'><label>+64055:+64055</label></seclabel>`);
});

test("domain XML that would give access to the host's programs, files or services is refused", () => {
  for (const body of [
    `<q:commandline xmlns:q='http://libvirt.org/schemas/domain/qemu/1.0'/>`,
    `<seclabel type='static' model='dac'><label>+0:+0</label></seclabel>`,
    `<seclabel type='none' model='apparmor'/>`,
    `<os><kernel>${SECRET}</kernel></os>`,
    `<os><kernel>${images}/<boot/>..</kernel></os>`,
    `<os><nvram>/usr/share/a</nvram></os>`,
    `<os><nvram><source pool='a' volume='b'/></nvram></os>`,
    `<os><loader type='pflash'>/usr/share/a</loader></os>`,
    `<sysinfo type='fwcfg'><entry name='a' file='secret'/></sysinfo>`,
    '<constructor/>',
    disk(SECRET),
    disk(`${images}/../a`),
    disk(`${images}-other/a`),
    disk(`${images}/a`, `<backingStore type='file'><source file='${SECRET}'/></backingStore>`),
    ...[
      `<emulator>${images}/qemu-system-x86_64</emulator>`,
      `<filesystem><source dir='${images}'/></filesystem>`,
      '<hostdev/>',
      `<disk type='block'><source dev='/dev/made-up'/></disk>`,
      `<disk type='file'><source x:file='secret'/></disk>`,
      `<disk type='file'><driver type='vmdk'/></disk>`,
      `<disk type='volume'><source pool='made-up' volume='a'/></disk>`,
      `<disk type='network'><source protocol='nbd'><host name='storage.invalid'/></source></disk>`,
      `<disk type='network'><source protocol='rbd' name='a/b'/></disk>`,
      `<interface type='ethernet'><script path='a'/></interface>`,
      `<interface type='bridge'><source bridge='admin0'/></interface>`,
      `<serial type='file'><source path='${SECRET}'/></serial>`,
      `<serial type='pty'><log file='${SECRET}'/></serial>`,
      `<channel type='unix'><source path='/run/libvirt/qemu/channel/a'/></channel>`,
      `<tpm><backend type='passthrough'/></tpm>`,
      `<rng><backend model='random'>${SECRET}</backend></rng>`,
    ].map(devices),
  ]) {
    assert.throws(() => check(body), { code: 'ERR_DWCP_UNSUPPORTED' }, body);
  }
  assert.throws(() => check('<name>vm2</name>'), /describes another domain/);
});

test('refused XML is accepted once the libvirt.allow setting that the refusal names is set', () => {
  const shared = devices(`<filesystem><source dir='/srv'/></filesystem>`);
  assert.throws(() => check(shared), { hint: /"devices\/filesystem" to libvirt.allow.unchecked/ });
  check(shared, { unchecked: ['devices/filesystem'] });
  check(disk(SECRET), { paths: [outside] });
  const ceph = `<disk type='network'><source protocol='rbd' name='a/b'><host name='ceph1'/></source></disk>`;
  check(devices(ceph), { servers: ['ceph*'] });
});

test('a routed tap may set only addresses and routes within libvirt.allow.subnets', () => {
  const tap = (settings: string, type = 'ethernet'): string =>
    devices(`<interface type='${type}'><source>${settings}</source></interface>`);
  const allow = { subnets: ['203.0.113.0/24', '2001:db8::/48'] };
  const routed = tap(`<ip address='203.0.113.1' prefix='32' peer='203.0.113.9'/>
    <ip address='2001:DB8:0:1::1' prefix='64'/><route address='203.0.113.128' prefix='25' gateway='203.0.113.9'/>`);
  assert.throws(() => check(routed), { hint: /"203.0.113.1\/32" to libvirt.allow.subnets/ });
  check(routed, allow);
  for (const body of [
    tap(`<ip address='203.0.113.1' prefix='23'/>`),
    tap(`<ip address='203.0.113.1' prefix='024'/>`),
    tap(`<ip address='203.0.113.1'/>`),
    tap(`<ip address='203.0.113.1' prefix='32' peer='192.0.2.1'/>`),
    tap(`<ip address='2001:db8:1::1' prefix='64'/>`),
    tap(`<ip address='cb00:7100::1' prefix='64'/>`),
    tap(`<route address='0.0.0.0' prefix='0' gateway='203.0.113.9'/>`),
    tap(`<route address='203.0.113.0' prefix='24' netmask='255.0.0.0'/>`),
    tap(`<ip address='203.0.113.1' prefix='32'/>`, 'network'),
  ]) {
    assert.throws(() => check(body, allow), { code: 'ERR_DWCP_UNSUPPORTED' }, body);
  }
});

test('symlinks and qcow2 headers cannot point outside the allowed directories', async () => {
  symlinkSync(SECRET, join(images, 'link'));
  await assert.rejects(checkFiles(disk(join(images, 'link'))), /by the link/);
  image('base', qcow2(''));
  await checkFiles(disk(image('good', qcow2('base'))));
  const leak = image('leak', qcow2(SECRET, 'raw'));
  await assert.rejects(checkFiles(disk(image('top', qcow2('leak')))), /the path .*secret/);
  await checkFiles(disk(leak, '<backingStore/>'));
  await assert.rejects(checkFiles(`<os><nvram format='qcow2'>${leak}</nvram></os>`), /secret/);
  await assert.rejects(
    checkFiles(disk(image('data', qcow2('', '', 4)), '<backingStore/>')),
    /data file/,
  );
  await assert.rejects(checkFiles(disk(image('json', qcow2('json:{}')))), /not a file/);
  await assert.rejects(checkFiles(disk(image('vmdk', qcow2('base', 'vmdk')))), /raw or qcow2/);
  await assert.rejects(checkFiles(disk(image('loop', qcow2('loop')))), /endless/);
});

test('a corrupted qcow2 header yields a plain backing file path or none, never a protocol or a NUL byte', () => {
  const damage = fc.array(fc.tuple(fc.nat(270), fc.nat(255)));
  fc.assert(
    fc.property(damage, fc.nat(1024), (changes, length) => {
      const head = qcow2('base');
      for (const [at, value] of changes) head[at] = value;
      assert.doesNotMatch(
        readQcow2Links(head.subarray(0, length))?.backingFile ?? '',
        /^[^/]*:|\0/,
      );
    }),
    { numRuns: 2000 },
  );
});

test("a package's disc is accepted in a read-only drive, and no other file of a package is", async () => {
  const drive = (device: string, file: string): string =>
    devices(`<disk type='file' device='${device}'><source file='${file}'/></disk>`);
  await checkFiles(drive('cdrom', '/usr/share/virtio-win/virtio-win.iso'));
  for (const [device, file] of [
    ['disk', '/usr/share/virtio-win/virtio-win.iso'],
    ['floppy', '/usr/share/virtio-win/drivers.vfd'],
    ['cdrom', '/usr/share/made-up/script.sh'],
    ['cdrom', `/usr/share/../..${outside}/a.iso`],
  ] as const)
    assert.throws(() => check(drive(device, file)), /does not accept/);
});

const network = (source: string): string => `<disk type='network'>${source}</disk>`;
const commandLine = (...args: string[]): string =>
  `<qemu:commandline>${args.map((arg) => `<qemu:arg value='${arg}'/>`).join('')}</qemu:commandline>`;

test('ordinary devices are accepted without a libvirt.allow setting', () => {
  check(`<sysinfo type='fwcfg'><entry name='opt/com.coreos/config' file='${images}/a'/></sysinfo>`);
  check(
    devices(`<emulator>/usr/bin/kvm-spice</emulator><graphics type='vnc' websocket='-1'/>
      <lease><lockspace>vms</lockspace><key>a</key><target path='${images}/leases'/></lease>
      <channel type='qemu-vdagent'><source><clipboard copypaste='yes'/></source></channel>
      <smartcard mode='passthrough' type='spicevmc'/>`),
  );
});

test('each risky device is refused by default, and accepted with the one libvirt.allow setting that covers it', () => {
  const iscsi = `<source protocol='iscsi' name='eui.02004567a425678d/1'><host name='san'/><initiator><iqn name='iqn.2020-01.a:b'/></initiator></source>`;
  const cases: readonly [string, LibvirtAllowed][] = [
    [network(iscsi), { servers: ['san'] }],
    [network(`<source protocol='rbd' name='a/b'/>`), { servers: ['/etc/ceph/ceph.conf'] }],
    [
      `<disk><source><config file='${images}/c'/></source></disk>`,
      { trustedFiles: [`${images}/c`] },
    ],
    ['<emulator>/opt/qemu</emulator>', { trustedFiles: ['/opt/qemu'] }],
    [`<interface><script path='/etc/up'/></interface>`, { trustedFiles: ['/etc/up'] }],
    [`<disk device='lun'/>`, { features: ['scsi-passthrough'] }],
    [`<disk rawio='yes'/>`, { features: ['raw-scsi'] }],
    [`<hostdev mode='subsystem' type='usb'/>`, { features: ['usb-passthrough'] }],
    [`<serial type='tcp'><source mode='connect'/></serial>`, { features: ['sockets'] }],
    [`<interface type='vhostuser'/>`, { features: ['sockets'] }],
    [`<interface><target dev='t' managed='no'/></interface>`, { features: ['existing-taps'] }],
  ];
  for (const [xml, allow] of cases) {
    const hint = new RegExp(`libvirt.allow.${Object.keys(allow)}`);
    assert.throws(() => check(devices(xml)), { hint }, xml);
    check(devices(xml), allow);
  }
});

test("QEMU's command line may only pass allowed files to the firmware", () => {
  const ignition = `name=opt/com.coreos/config,file=${images}/a`;
  check(commandLine('-fw_cfg', ignition));
  assert.throws(() => check(commandLine('-fw_cfg', `name=opt/a,file=${SECRET}`)), /the path/);
  for (const args of [
    ['-fw_cfg', ignition, '-S'],
    ['-drive', ignition],
    ['-fw_cfg', `${ignition},file=${SECRET}`],
  ])
    assert.throws(() => check(commandLine(...args)), { hint: /unchecked/ });
});

test("a volume's path is checked against this host's pool definition, not the path that the peer supplies", () => {
  const pools = `${outside}/etc/libvirt/storage`;
  mkdirSync(pools, { recursive: true });
  for (const [name, path] of Object.entries({ images, outside }))
    writeFileSync(
      `${pools}/${name}.xml`,
      `<pool type='dir'><target><path>${path}</path></target></pool>`,
    );
  writeFileSync(
    `${pools}/san.xml`,
    `<pool type='iscsi-direct'><source><host name='san'/></source></pool>`,
  );
  const volume = (pool: string, more = ''): string =>
    devices(`<disk type='volume'><source pool='${pool}' volume='a' ${more}/></disk>`);
  check(volume('images', `file='${images}/a'`));
  assert.throws(() => check(volume('outside')), /the path/);
  assert.throws(() => check(volume('outside', `file='${images}/a'`)), /but the VM uses/);
  assert.throws(() => check(volume('san')), { hint: /"san" to libvirt.allow.servers/ });
  check(volume('san', `protocol='iscsi' name='iqn.a/1'`), { servers: ['san'] });
});
