/** Finds storage that a VM writes without QEMU's block layer, so that `query-block` omits it. */
import { OptionSettings, readCommandLine } from '../../vmm/command-line.ts';

/** Passed-through and generic devices count, because any of them may be a storage controller. */
const STORAGE_DEVICE_PATTERN =
  /^(?:vhost-(?:scsi|vdpa-device|user-(?:blk|scsi|fs|device))|virtio-(?:9p|pmem)|nvdimm|vfio-|usb-(?:host|redir))/;

export function mayWriteExternalStorage(args: readonly string[]): boolean {
  return readCommandLine(args).some(({ name, value }) => {
    if (name !== 'device') return name === 'virtfs';
    const driver = OptionSettings.read(value ?? '', 'driver').get('driver');
    return STORAGE_DEVICE_PATTERN.test(driver ?? '');
  });
}
