/**
 * The backing files of a defined VM. They are noted when the VM is defined, so that no host boots it
 * on another file of the same name.
 */

import type { BackingFileFingerprint } from '../../../ports/vms.ts';
import { filePathOfImageName } from '../../../protocols/vmm/disks/image-names.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { nullIfAbsentOrDenied } from '../../storage/failed-reads.ts';
import { imageStatusOf } from '../../storage/image-files.ts';
import { readCommandLine } from '../../vmm/command-line.ts';
import { compareContent, readFileFingerprint } from '../../vmm/disks/contents/content.ts';
import { readBackingFile } from '../../vmm/disks/images/overlay-search.ts';
import { nodeSettings } from '../launch/block-nodes.ts';
import { driveSettings } from '../launch/drive-names.ts';
import { findBackingFiles } from '../launch/replace-image.ts';

export const TEMPLATES_MAX = 16;
/** A definition waits this long for hashes. A larger template is known by its samples. */
const TEMPLATE_HASH_TIMEOUT_MS = 15_000;
const TEMPLATE_COMPARE_TIMEOUT_MS = 120_000;

/** Leaves out the files that are declared shared, which a block job may legitimately change. */
export async function readTemplateFingerprints(
  args: readonly string[],
  sharedDisks: readonly string[],
): Promise<readonly BackingFileFingerprint[]> {
  const deadlineMs = performance.now() + TEMPLATE_HASH_TIMEOUT_MS;
  const templates: BackingFileFingerprint[] = [];
  for (const file of await backingFilesOf(args)) {
    const content = sharedDisks.includes(file)
      ? null
      : await readFileFingerprint(file, false, deadlineMs);
    if (content !== null) templates.push({ file, content });
  }
  return templates;
}

export async function refuseChangedTemplates(
  vm: string,
  args: readonly string[],
  templates: readonly BackingFileFingerprint[],
): Promise<void> {
  if (templates.length === 0) return;
  const deadlineMs = performance.now() + TEMPLATE_COMPARE_TIMEOUT_MS;
  const usedBackingFiles = await backingFilesOf(args);
  for (const { file, content } of templates.filter((each) =>
    usedBackingFiles.includes(each.file),
  )) {
    const verdict = await compareContent(file, content, deadlineMs);
    if (verdict !== 'different' && verdict !== 'unread') continue;
    const state = verdict === 'unread' ? 'could not be read in time' : 'has other content';
    const what = `the backing file ${file} of "${vm}" ${state} on this host, and may not be the one with which the VM was defined`;
    throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
      hint: `On another backing file the VM's disk would be corrupt. Start it on a host that has the right one. If you changed the file on purpose, repeat: ${shell`dwcp vm define ${vm} ...`}`,
    });
  }
}

/** The backing files that the arguments or the images' headers name. */
async function backingFilesOf(args: readonly string[]): Promise<readonly string[]> {
  const options = readCommandLine(args);
  const images = options
    .flatMap((option) => nodeSettings(option) ?? driveSettings(option) ?? [])
    // The first bytes of a raw disk are the guest's, whatever they look like.
    .filter((settings) => (settings.get('format') ?? settings.get('driver')) !== 'raw')
    .flatMap((settings) => settings.texts().map(filePathOfImageName));
  const backingFiles = new Set(await imagesAmong(findBackingFiles(options)));
  const queue = new Set(await imagesAmong(images));
  for (const image of queue) {
    const backing =
      backingFiles.size < TEMPLATES_MAX
        ? await readBackingFile(image).catch(nullIfAbsentOrDenied)
        : null;
    if (backing === null || !(await isImage(backing))) continue;
    backingFiles.add(backing);
    queue.add(backing);
  }
  return [...backingFiles].slice(0, TEMPLATES_MAX);
}

async function imagesAmong(files: readonly string[]): Promise<readonly string[]> {
  const areImages = await Promise.all(files.map(isImage));
  return files.filter((_, at) => areImages[at]);
}

async function isImage(file: string): Promise<boolean> {
  return (await imageStatusOf(file, nullIfAbsentOrDenied)) !== null;
}
