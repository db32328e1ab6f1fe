/** The `-blockdev` options for the nodes that a VM uses now. Nodes orphaned by a snapshot or an unplug are dropped. */

import type { MediumDefinition } from '../../../ports/vmm/definition.ts';
import { filePathOfImageName } from '../../../protocols/vmm/disks/image-names.ts';
import { DwcpError } from '../../../util/errors.ts';
import { isDevice } from '../../storage/image-files.ts';
import { type CommandOption, OptionSettings } from '../../vmm/command-line.ts';

/**
 * Returns the options with exactly the `-blockdev` nodes that the VM's devices use now. `media`
 * maps the name of each such node to its current image.
 */
export async function withCurrentBlockNodes(
  options: readonly CommandOption[],
  media: ReadonlyMap<string, MediumDefinition>,
): Promise<readonly CommandOption[]> {
  const configured = configuredNodes(options);
  const keptNodes = new Set<string>();
  const addedOptions: CommandOption[] = [];
  for (const [node, medium] of media) {
    const chain = reachableNodes(node, configured);
    const settingValues = [...chain].flatMap((each) => configured.get(each)?.texts() ?? []);
    const isConfiguredNodeCurrent = configured.has(node) && stillOpensMedium(settingValues, medium);
    if (isConfiguredNodeCurrent) for (const each of chain) keptNodes.add(each);
    else addedOptions.push({ name: 'blockdev', value: await blockdevValueFor(node, medium) });
  }
  return [...addedOptions, ...keepOnlyNodes(options, keptNodes)];
}

/** Whether options with these values still open the medium. A block job may have shortened its chain. */
export function stillOpensMedium(
  settingValues: readonly string[],
  medium: MediumDefinition,
): boolean {
  if (settingValues.includes(medium.file)) return true;
  const files = [medium.file, ...medium.backingFiles].map(filePathOfImageName);
  const paths = settingValues.filter((text) => text.startsWith('/'));
  return (
    paths.includes(filePathOfImageName(medium.file)) && paths.every((path) => files.includes(path))
  );
}

/** Drops the nodes that no other option reaches, such as the backing files of a flattened disk. */
export function withoutUnusedNodes(options: readonly CommandOption[]): readonly CommandOption[] {
  const configured = configuredNodes(options);
  const used = options
    .filter(({ name }) => name !== 'blockdev')
    .flatMap(({ value }) => OptionSettings.read(value ?? '', 'driver').texts())
    .flatMap((text) => [...reachableNodes(text, configured)]);
  return keepOnlyNodes(options, new Set(used));
}

/** Parses the value of a `-blockdev` option. Null for any other option. */
export function nodeSettings({ name, value }: CommandOption): OptionSettings | null {
  return name === 'blockdev' ? OptionSettings.read(value ?? '', 'driver') : null;
}

export function configuredNodes(
  options: readonly CommandOption[],
): ReadonlyMap<string, OptionSettings> {
  const nodes = options.flatMap((option) => nodeSettings(option) ?? []);
  return new Map(nodes.map((node) => [node.get('node-name') ?? '', node]));
}

function keepOnlyNodes(
  options: readonly CommandOption[],
  nodes: ReadonlySet<string>,
): readonly CommandOption[] {
  return options.filter((option) => {
    const node = nodeSettings(option);
    return node === null || nodes.has(node.get('node-name') ?? '');
  });
}

/** The node and every node that its settings name, transitively. */
export function reachableNodes(
  node: string,
  configured: ReadonlyMap<string, OptionSettings>,
): ReadonlySet<string> {
  const nodeNames = new Set<string>([node]);
  for (const each of nodeNames) {
    for (const text of configured.get(each)?.texts() ?? [])
      if (configured.has(text)) nodeNames.add(text);
  }
  return nodeNames;
}

async function blockdevValueFor(node: string, medium: MediumDefinition): Promise<string> {
  const { file, format, isReadOnly, isDirect } = medium;
  const nodeOptions = { 'node-name': node, 'read-only': isReadOnly, cache: { direct: isDirect } };
  if (file.startsWith('json:')) {
    // QEMU writes such names with dotted keys and numbers as text, which only `key=value` accepts.
    const pairs = OptionSettings.read(file.slice(5), 'driver').with(nodeOptions).withDottedKeys();
    // The name leaves out the kind of encryption. LUKS is the only one that a VM can use.
    const encryptKeyPrefixes = pairs
      .entries()
      .flatMap(([key]) => /^(.*encrypt\.)key-secret$/.exec(key)?.[1] ?? []);
    return String(
      pairs.with(Object.fromEntries(encryptKeyPrefixes.map((key) => [`${key}format`, 'luks']))),
    );
  }
  if (!file.startsWith('/')) {
    const what = `cannot recreate a hot-plugged disk on the destination: ${file} was attached while the VM ran, and such a disk can be migrated only if it is named by an absolute path, not by a URL or a relative path`;
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
      hint: 'Attach it with -blockdev when the VM starts, or hot-plug it by the absolute path of a file or device.',
    });
  }
  const driver = (await isDevice(file)) ? 'host_device' : 'file';
  const protocolNode = { driver, filename: file, cache: { direct: isDirect } };
  return JSON.stringify(
    format === driver
      ? { ...protocolNode, ...nodeOptions }
      : { driver: format, ...nodeOptions, file: protocolNode },
  );
}
