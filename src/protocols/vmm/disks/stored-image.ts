/**
 * Finds what to copy for a drive: the image below its filters. The destination puts the same filters
 * on the copy.
 */
import type { ImageLayer } from '../../../ports/vmm/disk-parameters.ts';
import { formatOf, type NodeImage, withoutFilters } from './backing-chain.ts';
import type { BlockNode } from './block-nodes.ts';
import {
  FILE_DRIVERS,
  FILTER_DRIVERS,
  filePathOfImageName,
  formatDriverNodesOf,
} from './image-names.ts';
import type { Medium } from './selection.ts';

export interface SourcePathResolver {
  /** Makes the path of an image absolute. */
  readonly resolve: (file: string) => string;
  /** For each open file that was removed or replaced, a path that still leads to it, or null. */
  readonly fdPathByLostFile: ReadonlyMap<string, string | null>;
}

/** The medium by its file, with the node that holds the image, or the reason why none can be copied. */
export function resolveStoredImage(
  medium: Medium,
  nodes: readonly BlockNode[],
  files: SourcePathResolver,
): Medium {
  const file = files.resolve(filePathOfImageName(medium.file));
  const top = nodes.find(({ name }) => name === medium.nodeName);
  const isPlain = file === medium.file && !FILE_DRIVERS.has(medium.format);
  const node = isPlain || top === undefined ? top : nodeToCopy(top, nodes);
  if (node === undefined) {
    const obstacle = `QEMU reads ${file} in a way that a copy would not keep`;
    return { ...medium, file, ...(top !== undefined && { copyObstacle: obstacle }) };
  }
  const [image, ...backing] = node.chain;
  const stored =
    isPlain || image === undefined
      ? medium
      : {
          ...medium,
          file,
          format: formatOf(image),
          sizeBytes: image.sizeBytes,
          nodeName: node.name,
          backingFiles: backing.map((each) => files.resolve(each.file)),
        };
  return { ...stored, ...layersForReopening(node.chain, files) };
}

function nodeToCopy(top: BlockNode, nodes: readonly BlockNode[]): BlockNode | undefined {
  const image = top.chain.find(({ format }) => !FILTER_DRIVERS.has(format));
  if (image === undefined || image.isEncrypted || formatDriverNodesOf(image.file).length > 1)
    return;
  // A raw node may show only a part of its file. The whole file is copied, so the offset stays right.
  const isRaw = formatOf(image) === 'raw';
  if (!isRaw && image === top.chain[0]) return top;
  const matchingNodes = nodes.filter(({ chain: [topImage] }) =>
    isRaw
      ? FILE_DRIVERS.has(topImage?.format) && topImage?.file === filePathOfImageName(image.file)
      : topImage?.format === image.format && topImage.file === image.file,
  );
  // Of two nodes on one file, only one would see the guest's writes.
  return matchingNodes.length === 1 ? matchingNodes[0] : undefined;
}

/**
 * The copy is verified by opening the source's image again. This says how, if the image's name and
 * header no longer lead to the files that QEMU has open.
 */
function layersForReopening(
  chain: readonly NodeImage[],
  { resolve, fdPathByLostFile }: SourcePathResolver,
): Pick<Medium, 'layers' | 'copyObstacle'> {
  const images = withoutFilters(chain);
  const paths = images.map((image) => resolve(filePathOfImageName(image.file)));
  const hasExplicitBacking = images.some(
    (image) => 'backing' in (formatDriverNodesOf(image.file)[0] ?? {}),
  );
  if (!hasExplicitBacking && !paths.some((path) => fdPathByLostFile.has(path))) return {};
  const unreachableImagePath = paths.find((path) => fdPathByLostFile.get(path) === null);
  if (unreachableImagePath !== undefined)
    return { copyObstacle: `${unreachableImagePath} was renamed or replaced while the VM ran` };
  if (!images.slice(1).every(usesWholeFile))
    return { copyObstacle: 'it uses only a part of a backing file' };
  const layers = images.map((image, at): ImageLayer => {
    const path = paths[at] as string;
    return { file: fdPathByLostFile.get(path) ?? path, format: formatOf(image) };
  });
  return { layers };
}

function usesWholeFile({ file }: NodeImage): boolean {
  const nodes = formatDriverNodesOf(file);
  return nodes.length <= 1 && nodes.every((node) => !('offset' in node || 'size' in node));
}
