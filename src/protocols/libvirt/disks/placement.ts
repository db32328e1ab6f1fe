/** Rewrites a domain's XML, so that it names the images into which its disks were copied. */

import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import type { DestinationImage } from '../../../ports/vmm/disk-images.ts';
import type { ImageLayer } from '../../../ports/vmm/disk-parameters.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { element, find, replaceOrAppendChild, updateElements, withAttributes } from '../xml.ts';
import { parseDomainDisk } from './domain-disks.ts';
import { poolVolumeOf } from './pool-volumes.ts';

const CLEARED_VOLUME_ATTRIBUTES = { pool: null, volume: null, mode: null };

/**
 * Serves the running domain and its definition alike. The definition may call a disk by another name,
 * or lack it, so disks are matched by their file.
 */
export function withDestinationImages(
  domain: XmlElement,
  images: readonly DestinationImage[],
): XmlElement {
  return updateElements(domain, 'devices/disk', (disk) => {
    const { file, name } = parseDomainDisk(disk);
    const image = images.find(({ sourceFile }) => sourceFile === file);
    if (image === undefined) return disk;
    if (image.limitBytes !== null) throw deviceTooLargeError(name, image);
    // The copy may lack backing files that the original had. libvirt finds the rest in its header.
    return withDiskSource(
      updateElements(disk, 'backingStore', () => null),
      image,
    );
  });
}

/** Makes the disk with the image `file` name `base` as its only backing file. */
export function withBackingFile(domain: XmlElement, file: string, base: ImageLayer): XmlElement {
  const backingStore = element('backingStore', { type: 'file' }, [
    element('format', { type: base.format }),
    element('source', { file: base.file }),
  ]);
  return updateElements(domain, 'devices/disk', (disk) =>
    parseDomainDisk(disk).file === file ? replaceOrAppendChild(disk, backingStore) : disk,
  );
}

function withDiskSource(disk: XmlElement, { file, isDevice }: DestinationImage): XmlElement {
  if (poolVolumeOf(disk)?.file === file) return disk;
  const sourceAttributes = {
    ...CLEARED_VOLUME_ATTRIBUTES,
    file: isDevice ? null : file,
    dev: isDevice ? file : null,
  };
  const source = withAttributes(find(disk, 'source') ?? element('source'), sourceAttributes);
  return replaceOrAppendChild(withAttributes(disk, { type: isDevice ? 'block' : 'file' }), source);
}

function deviceTooLargeError(name: string, { file, limitBytes }: DestinationImage): DwcpError {
  const what = `disk "${name}" cannot be written to ${file}: the device is larger than the disk, and the guest would see its size change`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: `Name a file, or a device of exactly ${limitBytes} bytes: ${shell`--disk ${name}=PATH`}.`,
  });
}
