import assert from 'node:assert/strict';
import { test } from 'node:test';
import { refuseUnopenedLocalFiles } from '../../../src/hypervisors/libvirt/disks/unopened-files.ts';
import {
  filesOfDomain,
  filesOfSnapshot,
  unopenedFilesOf,
} from '../../../src/protocols/libvirt/files.ts';
import { hostNeedsOfDomain } from '../../../src/protocols/libvirt/needs.ts';
import { parseXml } from '../../../src/protocols/libvirt/xml.ts';

const disk = (name: string, file: string, more = ''): string =>
  `<disk type='file'><source file='${file}'/><target dev='${name}'/>${more}</disk>`;
const withDisks = (...disks: string[]) =>
  parseXml(`<domain><devices>${disks.join('')}</devices></domain>`);

const DOMAIN = parseXml(`<domain><uuid>u</uuid>
  <os><loader>/code</loader><nvram template='/template'>/vars</nvram><kernel>/kernel</kernel>
    <acpi><table>/slic</table></acpi></os>
  <sysinfo type='fwcfg'><entry name='opt/a' file='/entry'/></sysinfo>
  <qemu:commandline><qemu:arg value='-fw_cfg'/><qemu:arg value='name=opt/b,file=/ignition'/></qemu:commandline>
  <devices>
    ${disk('vda', '/top', "<backingStore type='file'><source file='/base'/></backingStore>")}
    <disk device='cdrom'><source file='/disc' startupPolicy='optional'/></disk>
    <disk type='network'><source protocol='rbd' name='pool/image'/></disk>
    <interface><rom file='/rom'/></interface><interface><rom file='efi-virtio.rom'/></interface>
    <tpm><backend type='emulator'/></tpm>
  </devices></domain>`);

test('the inventory has every file that a domain or a snapshot names', () => {
  const xml = `<domainsnapshot><memory file='/memory'/><disks>${disk('vda', '/overlay')}</disks></domainsnapshot>`;
  const files = [...filesOfDomain(DOMAIN), ...filesOfSnapshot({ xml })];
  assert.deepEqual(Object.fromEntries(files.map(({ file, role }) => [file, role])), {
    '/top': 'disk',
    '/base': 'backing',
    '/disc': 'medium',
    '/vars': 'nvram',
    '/var/lib/libvirt/swtpm/u': 'tpm',
    '/kernel': 'boot',
    '/slic': 'boot',
    '/entry': 'boot',
    '/ignition': 'boot',
    '/code': 'firmware',
    '/rom': 'firmware',
    '/template': 'firmware',
    '/overlay': 'snapshotDisk',
    '/memory': 'snapshotMemory',
  });
});

test('a host needs every file of the inventory that is neither optional, copied nor state', () => {
  const needs = hostNeedsOfDomain(DOMAIN, { copiedFiles: ['/top'], cpu: undefined });
  assert.deepEqual(
    needs.flatMap((need) => (need.kind === 'file' ? need.path : [])),
    ['/kernel', '/slic', '/entry', '/ignition', '/code', '/rom'],
  );
});

test('a live migration leaves no local disk behind that only the stored definition has', () => {
  const live = withDisks(disk('vda', '/top'));
  const migrate = (added: string, shared: string[] = [], diskChoices = {}): void => {
    const unopened = unopenedFilesOf(withDisks(disk('vda', '/top'), added), [live]);
    assert.ok(refuseUnopenedLocalFiles(undefined, unopened, shared, { diskChoices }).next().done);
  };
  assert.throws(() => migrate(disk('vdb', '/data/b')), /needs \/data\/b for disk "vdb"/);
  migrate(disk('vdb', '/data/b'), ['/data']);
  migrate(disk('vdb', '/data/b'), [], { vdb: 'shared' });
  migrate(disk('sda', '/disc', '<readonly/>'));
});
