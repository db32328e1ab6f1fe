/** What reaches beyond the VM, and so needs an entry in `libvirt.allow.features`. */
import type { LibvirtFeature } from '../../../ports/libvirt/daemon.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';

interface RestrictedFeature {
  /** Completes "the VM has". */
  readonly description: string;
  /** `section` is the child of `<domain>` or `<devices>` that is, or contains, `part`. */
  readonly isUsedBy: (part: XmlElement, section: XmlElement) => boolean;
}

const SOCKET_NIC_TYPES = ['vhostuser', 'client', 'server', 'mcast', 'udp'];
const SOCKET_CHARDEV_TYPES = ['unix', 'tcp', 'udp'];

export const RESTRICTED_FEATURES: Readonly<Record<LibvirtFeature, RestrictedFeature>> = {
  'scsi-passthrough': {
    description: "a disk that passes the guest's SCSI commands to the storage",
    isUsedBy: ({ name, attributes }) => name === 'disk' && attributes['device'] === 'lun',
  },
  'raw-scsi': {
    description: "a disk whose SCSI commands bypass the kernel's filter",
    isUsedBy: ({ attributes: { rawio = 'no', sgio = 'filtered' } }) =>
      rawio !== 'no' || sgio !== 'filtered',
  },
  'usb-passthrough': {
    description: 'a USB device of the host',
    isUsedBy: ({ name, attributes }) => name === 'hostdev' && attributes['type'] === 'usb',
  },
  sockets: { description: 'a device that connects to a socket', isUsedBy: connectsToHostService },
  'existing-taps': {
    description: "a network card on an existing tap, which may be another VM's",
    isUsedBy: ({ name, attributes: { managed = 'yes' } }) => name === 'target' && managed !== 'yes',
  },
  unconfined: {
    description: 'a <seclabel> that turns AppArmor or SELinux off',
    isUsedBy: disablesSecurityProfile,
  },
};

export function disablesSecurityProfile({
  name,
  attributes: { type, model },
}: XmlElement): boolean {
  return name === 'seclabel' && type === 'none' && (model === 'apparmor' || model === 'selinux');
}

/** A VM may always listen, but not connect to this host's services. */
function connectsToHostService({ name, attributes }: XmlElement, section: XmlElement): boolean {
  const { type = '' } = section.attributes;
  if (name === 'interface') return SOCKET_NIC_TYPES.includes(type);
  if (name === 'host') return attributes['transport'] === 'unix';
  return name === 'source' && SOCKET_CHARDEV_TYPES.includes(type) && attributes['mode'] !== 'bind';
}
