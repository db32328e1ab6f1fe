/**
 * What another host's XML may contain. A section is a child of `<domain>` or of `<devices>`, and
 * `check.ts` refuses every section that is not listed here.
 */

/**
 * What a path is used for. libvirt gives all but `firmware` to QEMU's user, even a file that the VM
 * only reads.
 */
export type PathUse = 'image' | 'nvram' | 'firmware' | 'output';

/** A value must match a pattern, or be a path, a network or a storage server that this host allows. */
export type Rule = RegExp | PathUse | 'network' | 'server';

export interface Section {
  /** The names of the elements inside it, at any depth. `any`: they only describe virtual hardware. */
  readonly elements: readonly string[] | 'any';
  /** By `element@attribute`, or `element` for its text. Values without a rule may not name a file. */
  readonly rules: Readonly<Record<string, Rule>>;
}

const TEXT = /(?:)/;
const NEVER = /(?!)/;
const words = (list: string): string[] => list.trim().split(/\s+/);
const oneOf = (list: string): RegExp => new RegExp(`^(?:${words(list).join('|')})$`);
const section = (elements: string, rules: Section['rules'] = {}): Section => ({
  elements: words(elements),
  rules,
});
const device = (elements: string, rules: Section['rules'] = {}): Section =>
  section(`address alias acpi boot driver model target zpci ${elements}`, rules);
const each = (names: string, one: Section): Record<string, Section> =>
  Object.fromEntries(words(names).map((name) => [name, one]));

/** A file may be exempt from relabelling. A label of its own could give it to any user. */
const NO_RELABEL = { 'seclabel@relabel': /^no$/ };
const PTY = /^\/dev\/pts\/\d+$/;
const IMAGE_TYPE = oneOf('file block volume network');
/** Other formats name further files in ways that we do not read. */
const IMAGE_FORMAT = oneOf('raw qcow2');

export const DOMAIN_TYPE: RegExp = oneOf('kvm qemu');

export const SETTINGS: Readonly<Record<string, Section>> = {
  ...each(
    `name uuid genid maxMemory memory currentMemory memoryBacking memtune numatune vcpu vcpus iothreads
     iothreadids defaultiothread cputune cpu features clock pm perf keywrap on_poweroff on_reboot on_crash
     on_lockfailure`,
    { elements: 'any', rules: { 'clock@timezone': /^[\w/+-]+$/ } },
  ),
  ...each('title description', section('', { title: TEXT, description: TEXT })),
  blkiotune: section('weight'),
  resource: section('partition', { partition: /^\/machine(?:\/\w[\w.-]*)*$/ }),
  sysinfo: section('bios system baseBoard chassis oemStrings entry', { entry: TEXT }),
  os: section(
    'type boot bootmenu smbios bios firmware feature loader nvram source seclabel kernel initrd dtb cmdline',
    {
      ...NO_RELABEL,
      loader: 'firmware',
      'nvram@template': 'firmware',
      'nvram@type': /^file$/,
      nvram: 'nvram',
      'source@file': 'nvram',
      kernel: 'image',
      initrd: 'image',
      dtb: 'image',
      cmdline: TEXT,
    },
  ),
  // libvirt replaces the labels of a dynamic one. A static one could run QEMU as root.
  seclabel: section('label imagelabel', { 'seclabel@type': oneOf('dynamic none') }),
};

export const DEVICES: Readonly<Record<string, Section>> = {
  emulator: section('', {
    emulator: /^\/usr\/(?:local\/)?(?:bin|libexec)\/(?:qemu-system-\w+|qemu-kvm|kvm)$/,
  }),
  disk: device(
    `source seclabel host auth secret encryption backingStore format readonly shareable serial wwn vendor product
     geometry blockio metadata_cache max_size iothreads iothread queue iotune group_name size_iops_sec
     ${words('total read write').flatMap(throttleElements).join(' ')}`,
    {
      ...NO_RELABEL,
      'disk@type': IMAGE_TYPE,
      'disk@device': oneOf('disk cdrom floppy'),
      'disk@rawio': /^no$/,
      'disk@sgio': /^filtered$/,
      'backingStore@type': IMAGE_TYPE,
      'driver@type': IMAGE_FORMAT,
      'format@type': IMAGE_FORMAT,
      'source@file': 'image',
      'source@dev': 'image',
      'source@protocol': oneOf('rbd iscsi nbd gluster'),
      // For Ceph, a colon would add options.
      'source@name': /^(?:iqn\.[\w.:-]+\/\d+|[\w./-]+)$/,
      'host@name': 'server',
      'host@transport': /^tcp$/,
      'target@dev': /^\w+$/,
      'secret@usage': TEXT,
      serial: TEXT,
    },
  ),
  interface: device(
    'mac source link mtu rom vlan tag virtualport parameters bandwidth inbound outbound filterref parameter port tune sndbuf coalesce rx frames host guest',
    {
      'interface@type': oneOf('network bridge direct ethernet user'),
      'source@bridge': 'network',
      'source@dev': 'network',
      'target@dev': /^[\w.-]+$/,
      // An unmanaged tap is one that already exists, and may be another VM's.
      'target@managed': /^yes$/,
      'guest@dev': /^[\w.-]+$/,
      'rom@file': 'firmware',
    },
  ),
  ...each(
    'serial parallel console channel redirdev',
    device('source seclabel log protocol', {
      ...NO_RELABEL,
      ...Object.fromEntries(
        words('serial parallel console channel redirdev').map((name) => [
          `${name}@type`,
          oneOf('pty null vc file unix tcp spicevmc spiceport qemu-vdagent'),
        ]),
      ),
      'console@tty': PTY,
      'source@path': 'output',
      // A VM may listen, but not connect to this host's services.
      'source@mode': /^bind$/,
      'log@file': 'output',
    }),
  ),
  graphics: section(
    'listen channel image jpeg zlib playback streaming clipboard mouse filetransfer gl audio',
    {
      'graphics@type': oneOf('vnc spice'),
      'graphics@passwd': TEXT,
      'graphics@socket': 'output',
      'listen@socket': 'output',
    },
  ),
  tpm: device('backend encryption active_pcr_banks sha1 sha256 sha384 sha512 profile source', {
    'backend@type': /^emulator$/,
    'source@path': 'image',
  }),
  rng: device('rate backend', {
    'backend@model': oneOf('random builtin'),
    backend: /^\/dev\/(?:u?random|hwrng)$/,
  }),
  memory: device('size node block requested current', { 'memory@model': oneOf('dimm virtio-mem') }),
  audio: section('input output settings', { 'audio@type': oneOf('none spice') }),
  input: device('', { 'input@type': oneOf('mouse tablet keyboard') }),
  video: device('acceleration resolution', {
    'driver@name': /^qemu$/,
    'acceleration@rendernode': NEVER,
  }),
  redirfilter: section('usbdev'),
  ...each(
    'controller memballoon sound watchdog panic hub iommu vsock',
    device('master node pcihole64 stats codec audio cid'),
  ),
};

function throttleElements(direction: string): string[] {
  const limits = [`${direction}_bytes_sec`, `${direction}_iops_sec`];
  return limits.flatMap((limit) => [limit, `${limit}_max`, `${limit}_max_length`]);
}
