/**
 * QEMU accepts a snapshot until it is frozen, and the destination would then write to the backing
 * file. A snapshot needs an overlay that is open already, or else it opens one. So a migration
 * refuses the first as long as QEMU answers, and looks for the second once QEMU is frozen.
 */
import { DwcpError } from '../../../util/errors.ts';
import { listOf, textOf } from '../answers.ts';
import { filePathOfImageName } from './image-names.ts';

const OVERLAY_FORMATS: readonly unknown[] = ['qcow2', 'qcow', 'qed', 'vmdk'];

/**
 * The open images that `blockdev-snapshot` could put on top of a disk. `nodes` is QEMU's answer to
 * `query-named-block-nodes`, and `users` are the drives or options that name the images in use.
 */
export function spareOverlaysOf(nodes: unknown, users: unknown): readonly string[] {
  // QEMU names the nodes that it opens below another.
  const overlays = listOf(nodes).filter(
    (node) => OVERLAY_FORMATS.includes(node['drv']) && !textOf(node['node-name']).startsWith('#'),
  );
  return unnamedIn(
    users,
    overlays.map(({ file }) => filePathOfImageName(textOf(file))),
  );
}

/** The files that occur nowhere in `users`. QEMU puts names into JSON, and that into JSON again. */
export function unnamedIn(users: unknown, files: readonly string[]): readonly string[] {
  const text = JSON.stringify(users);
  const isNamed = (file: string): boolean =>
    [...'"\\,'].some((end) => text.includes(JSON.stringify(file).slice(1, -1) + end));
  return files.filter((file) => !isNamed(file));
}

export function spareOverlayError(file: string): DwcpError {
  const what = `QEMU has the image ${file} open for no device, and a snapshot onto it during the switchover would be lost`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'Wait until that snapshot or backup has been taken, or close the image with blockdev-del.',
  });
}

/** Null unless a frozen QEMU has a file open that it did not have when its drives were last checked. */
export function lateFileError(
  vm: string,
  knownFiles: ReadonlySet<string>,
  openFiles: readonly string[],
): DwcpError | null {
  const file = openFiles.find((each) => !knownFiles.has(each));
  if (file === undefined) return null;
  const what = `"${vm}" changed during the migration: its QEMU opened ${file}`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'Migrate it again, and take no snapshot and change no disc meanwhile.',
  });
}
