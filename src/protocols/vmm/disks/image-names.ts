/**
 * QEMU's names for images. A plain image is named by its path. One with a secret, a filter, an
 * offset or an explicit backing file is named `json:{...}`, with its file at the bottom.
 */
import { readJson } from '../../../util/input/json.ts';
import { type Fields, fieldsOf, textOf } from '../answers.ts';

/** The block drivers that pass every byte through at the same offset. */
export const FILTER_DRIVERS: ReadonlySet<unknown> = new Set([
  ...['throttle', 'copy-on-read', 'copy-before-write', 'preallocate', 'compress'],
  ...['blkdebug', 'mirror_top', 'commit_top'],
]);
export const FILE_DRIVERS: ReadonlySet<unknown> = new Set(['file', 'host_device', 'host_cdrom']);

const JSON_PREFIX = 'json:';
const BLKDEBUG_NAME_PATTERN = /^(blkdebug:[^:]*:)(.+)$/s;
const NODE_DEPTH_MAX = 32;

/** The file that holds the image's data. A name that does not lead to exactly one file stays as it is. */
export function filePathOfImageName(name: string): string {
  return (
    textOf(parseNodeChain(name).at(-1)?.['filename']) ||
    (BLKDEBUG_NAME_PATTERN.exec(name)?.[2] ?? name)
  );
}

/** The options of the nodes that interpret the file, top first. Empty for a plain name. */
export function formatDriverNodesOf(name: string): readonly Fields[] {
  return parseNodeChain(name).filter(
    ({ driver }) => !FILTER_DRIVERS.has(driver) && !FILE_DRIVERS.has(driver),
  );
}

/** The name of the same nodes over another file, whose header names the backing file. */
export function withImageFile(name: string, filename: string, isDevice: boolean): string {
  const nodes = parseNodeChain(name);
  if (nodes.length === 0) return `${BLKDEBUG_NAME_PATTERN.exec(name)?.[1] ?? ''}${filename}`;
  const fileNode = { ...nodes.at(-1), driver: isDevice ? 'host_device' : 'file', filename };
  const top = nodes
    .slice(0, -1)
    .reduceRight<Fields>(
      (below, { backing: _, ...node }) => ({ ...node, [childNodeKeyOf(node)]: below }),
      fileNode,
    );
  return `${JSON_PREFIX}${JSON.stringify(top)}`;
}

/**
 * A name for people, which is also equal for equal images, however QEMU spells them: the file, and
 * what lies above it.
 */
export function describeImage(name: string): string {
  const layerDescriptions = parseNodeChain(name).flatMap((node) => {
    const options = Object.entries(node)
      .filter(([key]) => !['driver', 'filename', 'backing', childNodeKeyOf(node)].includes(key))
      .map(([key, value]) => `${key}=${typeof value === 'object' ? JSON.stringify(value) : value}`);
    const isFilter = FILTER_DRIVERS.has(node['driver']) && node['driver'] !== 'blkdebug';
    return options.length > 0 || isFilter ? [[node['driver'], ...options.sort()].join(' ')] : [];
  });
  return layerDescriptions.length === 0
    ? filePathOfImageName(name)
    : `${filePathOfImageName(name)} (${layerDescriptions.join(' over ')})`;
}

/** The nodes of a `json:` name down to its file. Empty if there is no file, or more than one. */
function parseNodeChain(name: string): readonly Fields[] {
  if (!name.startsWith(JSON_PREFIX)) return [];
  const nodes: Fields[] = [];
  let node = fieldsOf(readJson(name.slice(JSON_PREFIX.length)));
  while (nodes.length < NODE_DEPTH_MAX && 'driver' in node && !hasExtraChildNode(node)) {
    nodes.push(node);
    if (FILE_DRIVERS.has(node['driver'])) return typeof node['filename'] === 'string' ? nodes : [];
    node = fieldsOf(node[childNodeKeyOf(node)]);
  }
  return [];
}

function childNodeKeyOf({ driver }: Fields): string {
  return driver === 'blkdebug' ? 'image' : 'file';
}

/** Such as an external data file, or a detached LUKS header. */
function hasExtraChildNode(node: Fields): boolean {
  return Object.entries(node).some(
    ([key, value]) =>
      key !== childNodeKeyOf(node) && key !== 'backing' && 'driver' in fieldsOf(value),
  );
}
