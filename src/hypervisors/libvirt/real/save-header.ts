/** What precedes QEMU's stream in a file of `virsh save`. Every later libvirt reads this version. */
import type { SavedXml } from '../../../ports/libvirt/saved-memory.ts';
import { element, findAll, formatXml, parseXml } from '../../../protocols/libvirt/xml.ts';

const MAGIC = 'LibvirtQemudSave';
const VERSION = 2;
const HEADER_BYTES = 92;
/** The fields that stay zero say that the VM was paused, and that the stream is not compressed. */
const OFFSETS = { version: 16, dataBytes: 20, cookie: 32 } as const;

export function saveHeaderOf({ migratable, live }: SavedXml): Buffer {
  const xml = Buffer.from(`${migratable}\0`);
  const processor = findAll(parseXml(live), 'cpu');
  const cookie = Buffer.from(`${formatXml({ ...element('cookie'), children: processor })}\0`);
  const header = Buffer.alloc(HEADER_BYTES);
  header.write(MAGIC);
  header.writeUInt32LE(VERSION, OFFSETS.version);
  header.writeUInt32LE(xml.length + cookie.length, OFFSETS.dataBytes);
  header.writeUInt32LE(xml.length, OFFSETS.cookie);
  return Buffer.concat([header, xml, cookie]);
}
