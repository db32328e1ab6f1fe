/** A command line with one disk's file replaced by the image that holds the disk now. */
import { type CommandOption, readCommandLine, writeCommandLine } from '../command-line.ts';
import { nodeSettings, reachable, typedNodes } from './block-nodes.ts';
import { driveSettings } from './drive-names.ts';
import { OF_MEDIUM } from './drives.ts';

interface Image {
  readonly file: string;
  readonly format: string;
}

export function withImage(args: readonly string[], oldFile: string, image: Image): string[] {
  const options = readCommandLine(args).map((option) => inDrive(option, oldFile, image));
  return writeCommandLine(inNodes(options, oldFile, image));
}

function inDrive(option: CommandOption, oldFile: string, { file, format }: Image): CommandOption {
  const drive = driveSettings(option);
  if (drive === null || !drive.texts().includes(oldFile)) return option;
  const value = drive.without((key) => OF_MEDIUM.test(key)).with({ file, format });
  return { name: 'drive', value: String(value) };
}

/** The top node keeps its name, because a device refers to it. QEMU opens the backing files that the image names. */
function inNodes(
  options: readonly CommandOption[],
  oldFile: string,
  { file, format }: Image,
): readonly CommandOption[] {
  const nodes = typedNodes(options);
  const chains = [...nodes.keys()]
    .map((name) => [...reachable(name, nodes)])
    .filter((chain) => chain.some((name) => nodes.get(name)?.texts().includes(oldFile)));
  const longest = chains.sort((a, b) => b.length - a.length)[0] ?? [];
  const [top] = longest;
  if (top === undefined) return options;
  const cache = { direct: longest.some((name) => nodes.get(name)?.flat().isOn('cache.direct')) };
  const driver = /^\/dev\/(?!shm\/)/.test(file) ? 'host_device' : 'file';
  const node = { driver: format, 'node-name': top, cache, file: { driver, filename: file, cache } };
  return options.flatMap((option) => {
    const name = nodeSettings(option)?.get('node-name') ?? '';
    if (name === top) return { name: 'blockdev', value: JSON.stringify(node) };
    return longest.includes(name) ? [] : option;
  });
}
