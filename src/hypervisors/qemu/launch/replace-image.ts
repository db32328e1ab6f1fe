/** A command line with one disk's file replaced by the image that holds the disk now. */
import {
  type CommandOption,
  OptionSettings,
  readCommandLine,
  writeCommandLine,
} from '../../vmm/command-line.ts';
import { configuredNodes, nodeSettings, reachableNodes } from './block-nodes.ts';
import { driveSettings } from './drive-names.ts';
import { MEDIUM_KEY_PATTERN } from './drives.ts';

interface Image {
  readonly file: string;
  readonly format: string;
}

export const BACKING_KEY_PATTERN: RegExp = /(?:^|\.)backing(?:\.|$)/;

/** The files that the options name as backing files, directly or through a node. */
export function findBackingFiles(options: readonly CommandOption[]): readonly string[] {
  const nodes = configuredNodes(options);
  return options
    .flatMap((option) => nodeSettings(option) ?? driveSettings(option) ?? [])
    .flatMap((settings) => [settings, ...settings.texts().flatMap(parseJsonFilename)])
    .flatMap((settings) =>
      settings
        .withDottedKeys()
        .without((key) => !BACKING_KEY_PATTERN.test(key))
        .texts(),
    )
    .flatMap((text) => [...reachableNodes(text, nodes)])
    .flatMap((text) => nodes.get(text)?.texts() ?? text);
}

function parseJsonFilename(text: string): readonly OptionSettings[] {
  return text.startsWith('json:') ? [OptionSettings.read(text.slice(5), 'driver')] : [];
}

export function withReplacedImage(
  args: readonly string[],
  oldFile: string,
  image: Image,
): string[] {
  const options = readCommandLine(args).map((option) =>
    replaceImageInDrive(option, oldFile, image),
  );
  return writeCommandLine(replaceImageInNodes(options, oldFile, image));
}

function replaceImageInDrive(
  option: CommandOption,
  oldFile: string,
  { file, format }: Image,
): CommandOption {
  const drive = driveSettings(option);
  if (drive === null || !drive.texts().includes(oldFile)) return option;
  // Keep `snapshot=on`. With it, the operator asked that the VM never write to its image, and that
  // also applies to the new image.
  const driveOnlySettings = drive.without(
    (key) => key !== 'snapshot' && MEDIUM_KEY_PATTERN.test(key),
  );
  return { name: 'drive', value: String(driveOnlySettings.with({ file, format })) };
}

/**
 * Replaces the `-blockdev` chain that contains `oldFile` with one node for the new image. That node
 * keeps the name of the chain's top node, because a device refers to it. QEMU finds any backing
 * files from the image's header.
 */
function replaceImageInNodes(
  options: readonly CommandOption[],
  oldFile: string,
  { file, format }: Image,
): readonly CommandOption[] {
  const nodes = configuredNodes(options);
  const nodeChainsWithOldFile = [...nodes.keys()]
    .map((name) => [...reachableNodes(name, nodes)])
    .filter((chain) => chain.some((name) => nodes.get(name)?.texts().includes(oldFile)));
  const longestChain = nodeChainsWithOldFile.sort((a, b) => b.length - a.length)[0] ?? [];
  const [topNodeName] = longestChain;
  if (topNodeName === undefined) return options;
  const cache = {
    direct: longestChain.some((name) => nodes.get(name)?.withDottedKeys().isOn('cache.direct')),
  };
  const driver = /^\/dev\/(?!shm\/)/.test(file) ? 'host_device' : 'file';
  const protocol = { driver, filename: file, cache };
  // A raw image may be attached without a format node, and then QEMU reports its protocol as its format.
  const node =
    format === driver
      ? { ...protocol, 'node-name': topNodeName }
      : { driver: format, 'node-name': topNodeName, cache, file: protocol };
  // Keep the nodes of the old chain that another disk still uses, such as a common backing image.
  const others = [...nodes.keys()].filter((name) => !longestChain.includes(name));
  const stillUsedNodes = new Set(others.flatMap((name) => [...reachableNodes(name, nodes)]));
  return options.flatMap((option) => {
    const name = nodeSettings(option)?.get('node-name') ?? '';
    if (name === topNodeName) return { name: 'blockdev', value: JSON.stringify(node) };
    return longestChain.includes(name) && !stillUsedNodes.has(name) ? [] : option;
  });
}
