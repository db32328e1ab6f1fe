/** An image that a VM left behind, or that never came whole, lacks writes: no VM is started or adopted with it. */
import { resolve } from 'node:path';
import { DwcpError } from '../../../../util/errors.ts';
import { readCommandLine } from '../../command-line.ts';
import { nodeSettings } from '../../launch/block-nodes.ts';
import { driveSettings } from '../../launch/drive-names.ts';
import { filesOpenIn } from './files.ts';
import { ImageRecords } from './records.ts';

/** The check runs before QEMU starts, so that a stale image is never modified. */
export function refuseStaleArguments(dataDir: string, args: readonly string[]): void {
  const texts = readCommandLine(args).flatMap((option) => {
    return (nodeSettings(option) ?? driveSettings(option))?.texts() ?? [];
  });
  refuseStale(
    dataDir,
    texts.map((text) => resolve(text)),
  );
}

/** A running QEMU also shows the files that no argument names, such as backing files. */
export function refuseStaleProcess(dataDir: string, pid: number): void {
  refuseStale(dataDir, filesOpenIn(pid) ?? []);
}

/** The targets of a twin's own move are `arriving`, so only an image that a VM left is refused. */
export function refuseStaleTwin(dataDir: string, pid: number): void {
  refuseStale(dataDir, filesOpenIn(pid) ?? [], ['left']);
}

function refuseStale(
  dataDir: string,
  files: readonly string[],
  states = ['left', 'arriving'],
): void {
  const stale = new ImageRecords(dataDir).about(files).find(({ state }) => states.includes(state));
  if (stale === undefined) return;
  const { file, vm, disk, state, epoch, path } = stale;
  const what =
    state === 'left'
      ? `"${vm}" went on elsewhere under epoch ${epoch}, and its disk "${disk}" with it`
      : `disk "${disk}" of "${vm}" did not arrive whole`;
  throw new DwcpError('ERR_DWCP_LOCAL_DISK', `${file} is out of date: ${what}`, {
    hint: `Start the VM where it is now, or move it here. If no newer copy is left, remove ${path} to use this image as it is.`,
  });
}
