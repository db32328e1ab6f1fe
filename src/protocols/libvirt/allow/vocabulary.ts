/**
 * What another host's XML may contain. A section is a child of `<domain>` or of `<devices>`, and
 * `check.ts` refuses every section that is not listed here. `features.ts` restricts some further.
 */

/**
 * What a path is used for. libvirt gives all but `firmware` to QEMU's user, even a file that the VM
 * only reads.
 */
export type PathUse = 'image' | 'nvram' | 'firmware' | 'output';

/** A value must match a pattern, or be a path, network, subnet or storage server that this host allows. */
export type ValueRule = RegExp | PathUse | 'network' | 'subnet' | 'server' | ExecutableFileRule;

/**
 * A file that decides which code runs. The host must list it, unless it matches `trustedPattern`.
 */
interface ExecutableFileRule {
  readonly trustedPattern: RegExp;
}

export interface SectionSchema {
  /** The names of the elements inside it, at any depth. `any`: they only describe virtual hardware. */
  readonly elements: readonly string[] | 'any';
  /** By `element@attribute`, or `element` for its text. Values without a rule may not name a file. */
  readonly rules: Readonly<Record<string, ValueRule>>;
}

const ANY_TEXT = /(?:)/;
const NO_MATCH = /(?!)/;
const splitWords = (list: string): string[] => list.trim().split(/\s+/);
const oneOf = (list: string): RegExp => new RegExp(`^(?:${splitWords(list).join('|')})$`);
const sectionSchema = (elements: string, rules: SectionSchema['rules'] = {}): SectionSchema => ({
  elements: splitWords(elements),
  rules,
});
const deviceSectionSchema = (elements: string, rules: SectionSchema['rules'] = {}): SectionSchema =>
  sectionSchema(`address alias acpi boot driver model target zpci ${elements}`, rules);
const sameSchemaForSections = (names: string, one: SectionSchema): Record<string, SectionSchema> =>
  Object.fromEntries(splitWords(names).map((name) => [name, one]));

/** A file may be exempt from relabelling. A label of its own could give it to any user. */
const NO_RELABEL_RULE = { 'seclabel@relabel': /^no$/ };
const CHARACTER_DEVICES = 'serial parallel console channel redirdev smartcard';
const PTY_PATH_PATTERN = /^\/dev\/pts\/\d+$/;
const IMAGE_TYPE_PATTERN = oneOf('file block volume network');
/** Other formats name further files in ways that we do not read. */
const IMAGE_FORMAT_PATTERN = oneOf('raw qcow2');

export const DOMAIN_TYPE_PATTERN: RegExp = oneOf('kvm qemu');

export const DOMAIN_SECTIONS: Readonly<Record<string, SectionSchema>> = {
  ...sameSchemaForSections(
    `name uuid hwuuid genid maxMemory memory currentMemory memoryBacking memtune numatune vcpu vcpus iothreads
     iothreadids defaultiothread cputune cpu features clock pm perf keywrap on_poweroff on_reboot on_crash
     on_lockfailure throttlegroups`,
    { elements: 'any', rules: { 'clock@timezone': /^[\w/+-]+$/ } },
  ),
  ...sameSchemaForSections(
    'title description',
    sectionSchema('', { title: ANY_TEXT, description: ANY_TEXT }),
  ),
  blkiotune: sectionSchema(
    'weight device path read_bytes_sec write_bytes_sec read_iops_sec write_iops_sec',
    { path: /^\/dev\// },
  ),
  resource: sectionSchema('partition fibrechannel', { partition: /^\/machine(?:\/\w[\w.-]*)*$/ }),
  sysinfo: sectionSchema('bios system baseBoard chassis oemStrings entry', {
    entry: ANY_TEXT,
    'entry@name': ANY_TEXT,
    'entry@file': 'image',
  }),
  os: sectionSchema(
    'type boot bootmenu smbios bios firmware feature loader nvram source seclabel kernel initrd dtb shim cmdline acpi table',
    {
      ...NO_RELABEL_RULE,
      loader: 'firmware',
      'nvram@template': 'firmware',
      'nvram@type': /^file$/,
      nvram: 'nvram',
      'source@file': 'nvram',
      // A volume's name would pass for a relative path.
      'source@pool': /^$/,
      kernel: 'image',
      initrd: 'image',
      dtb: 'image',
      shim: 'image',
      table: 'image',
      cmdline: ANY_TEXT,
    },
  ),
  // libvirt replaces the labels of a dynamic one. A static one could run QEMU as root.
  seclabel: sectionSchema('label imagelabel', { 'seclabel@type': oneOf('dynamic none') }),
};

export const DEVICE_SECTIONS: Readonly<Record<string, SectionSchema>> = {
  emulator: sectionSchema('', {
    emulator: {
      trustedPattern:
        /^\/usr\/(?:local\/)?(?:bin|libexec)\/(?:qemu-system-\w+|qemu-kvm|kvm)(?:-spice)?$/,
    },
  }),
  disk: deviceSectionSchema(
    `source seclabel host auth secret encryption backingStore format readonly shareable serial wwn vendor product
     geometry blockio metadata_cache max_size iothreads iothread queue iotune group_name size_iops_sec
     config snapshot initiator iqn reservations reconnect timeout readahead ssl cookies cookie slices slice
     cipher ivgen throttlefilters throttlefilter
     ${splitWords('total read write').flatMap(ioThrottleElementNames).join(' ')}`,
    {
      ...NO_RELABEL_RULE,
      'disk@type': IMAGE_TYPE_PATTERN,
      'disk@device': oneOf('disk cdrom floppy lun'),
      'reservations@managed': /^yes$/,
      'backingStore@type': IMAGE_TYPE_PATTERN,
      'driver@type': IMAGE_FORMAT_PATTERN,
      'format@type': IMAGE_FORMAT_PATTERN,
      'source@file': 'image',
      'source@dev': 'image',
      'source@protocol': oneOf('rbd iscsi nbd gluster http https ftp ftps'),
      'source@name': ANY_TEXT,
      'source@query': ANY_TEXT,
      'config@file': { trustedPattern: /^\/etc\/ceph\/[\w.-]+\.conf$/ },
      'host@name': 'server',
      'host@transport': oneOf('tcp unix'),
      'host@socket': 'output',
      'target@dev': /^\w+$/,
      'secret@usage': ANY_TEXT,
      serial: ANY_TEXT,
      vendor: ANY_TEXT,
      product: ANY_TEXT,
      cookie: ANY_TEXT,
    },
  ),
  lease: sectionSchema('lockspace key target', { 'target@path': 'image' }),
  hostdev: deviceSectionSchema('source vendor product', { 'hostdev@mode': /^subsystem$/ }),
  interface: deviceSectionSchema(
    `mac source link mtu rom vlan tag virtualport parameters bandwidth inbound outbound filterref parameter port
     tune sndbuf coalesce rx frames host guest script downscript ip route backend portForward range local reconnect teaming`,
    {
      'interface@type': oneOf(
        'network bridge direct ethernet user null vhostuser client server mcast udp',
      ),
      'script@path': { trustedPattern: /^$/ },
      'downscript@path': { trustedPattern: /^$/ },
      'backend@logFile': 'output',
      'portForward@dev': 'network',
      'source@path': 'output',
      'source@bridge': 'network',
      'source@dev': 'network',
      'target@dev': /^[\w.-]+$/,
      'guest@dev': /^[\w.-]+$/,
      'rom@file': 'firmware',
    },
  ),
  ...sameSchemaForSections(
    CHARACTER_DEVICES,
    deviceSectionSchema('source seclabel log protocol reconnect clipboard mouse', {
      ...NO_RELABEL_RULE,
      ...Object.fromEntries(
        splitWords(CHARACTER_DEVICES).map((name) => [
          `${name}@type`,
          oneOf('pty null vc file dev unix tcp udp spicevmc spiceport qemu-vdagent'),
        ]),
      ),
      'console@tty': PTY_PATH_PATTERN,
      'source@path': 'output',
      'smartcard@mode': /^passthrough$/,
      'log@file': 'output',
    }),
  ),
  graphics: sectionSchema(
    'listen channel image jpeg zlib playback streaming clipboard mouse filetransfer gl audio',
    {
      'graphics@type': oneOf('vnc spice'),
      'graphics@passwd': ANY_TEXT,
      'graphics@websocket': /^-?\d+$/,
      'graphics@socket': 'output',
      'listen@socket': 'output',
    },
  ),
  tpm: deviceSectionSchema(
    'backend encryption active_pcr_banks sha1 sha256 sha384 sha512 profile source',
    {
      'backend@type': /^emulator$/,
      'source@path': 'image',
    },
  ),
  rng: deviceSectionSchema('rate backend', {
    'backend@model': oneOf('random builtin'),
    backend: /^\/dev\/(?:u?random|hwrng)$/,
  }),
  memory: deviceSectionSchema('size node block requested current source nodemask pagesize', {
    'memory@model': oneOf('dimm virtio-mem'),
  }),
  audio: sectionSchema('input output settings', { 'audio@type': oneOf('none spice') }),
  input: deviceSectionSchema('', { 'input@type': oneOf('mouse tablet keyboard') }),
  video: deviceSectionSchema('acceleration resolution', {
    'driver@name': /^qemu$/,
    'acceleration@rendernode': NO_MATCH,
  }),
  redirfilter: sectionSchema('usbdev'),
  ...sameSchemaForSections(
    'controller memballoon sound watchdog panic hub iommu vsock',
    deviceSectionSchema('master node pcihole64 stats codec audio cid iothreads iothread queue'),
  ),
};

function ioThrottleElementNames(direction: string): string[] {
  const limits = [`${direction}_bytes_sec`, `${direction}_iops_sec`];
  return limits.flatMap((limit) => [limit, `${limit}_max`, `${limit}_max_length`]);
}
