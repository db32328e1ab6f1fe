/** Notices a tap that changed after the destination copied its settings. Both checks throw `ERR_DWCP_GUEST_STATE`. */
import { basename } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import type { TapAttachment } from '../../../ports/qemu/taps.ts';
import { DwcpError } from '../../../util/errors.ts';
import { linkTargetOf, readTextOrEmpty } from '../../process/find.ts';
import { OptionSettings } from '../../vmm/command-line.ts';
import { readAttachments } from './read-attachments.ts';

/** Compares everything. It runs programs, so it suits a held migration's cutover, before the VM is paused. */
export async function checkTapsUnchanged(
  vm: string,
  launch: QemuLaunch,
  pid: number,
): Promise<void> {
  const described = attachmentsWithTapName(launch);
  const backends = described.map(({ id, name, queues }) => {
    return { id, settings: OptionSettings.of({ ifname: name }), queues: queues ?? 1 };
  });
  const currentAttachments = await readAttachments(backends, pid);
  const changed = described.find(
    (each, index) => !isDeepStrictEqual(each, currentAttachments[index]),
  );
  if (changed !== undefined) throw tapChangedError(vm, changed);
}

/** Compares the bridge, MTU and isolation in sysfs, which is quick enough while the VM is paused. */
export function checkTapsInSysfs(vm: string, launch: QemuLaunch): void {
  for (const attachment of attachmentsWithTapName(launch)) {
    const { name, address, mtu, bridge } = attachment;
    const directory = `/sys/class/net/${name}`;
    const read = (file: string): string => readTextOrEmpty(`${directory}/${file}`).trim();
    // This sysfs may show another network namespace than the agent's.
    if (read('address') !== address) continue;
    const isSame =
      read('mtu') === String(mtu) &&
      basename(linkTargetOf(`${directory}/brport/bridge`)) === (bridge?.name ?? '') &&
      (read('brport/isolated') === '1') === (bridge?.settings['isolated'] === true);
    if (!isSame) throw tapChangedError(vm, attachment);
  }
}

function attachmentsWithTapName({ attachments }: QemuLaunch): readonly TapAttachment[] {
  return attachments.filter(({ name }) => name !== null);
}

function tapChangedError(vm: string, { id, name }: TapAttachment): DwcpError {
  const what = `"${vm}" changed during the migration: the interface ${name} of network ${id} has other settings now`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'Migrate it again, and leave its interfaces unchanged meanwhile.',
  });
}
