/** Block nodes as `query-named-block-nodes` reports them. */
import { DwcpError } from '../../../util/errors.ts';
import type { Qmp } from '../qmp.ts';

export interface NodeFacts {
  readonly 'node-name'?: string;
  readonly image: ImageFacts;
  readonly 'dirty-bitmaps'?: readonly BitmapFacts[];
}

export interface ImageFacts {
  readonly filename: string;
  readonly format: string;
  readonly 'virtual-size': number;
  /** 0 for a device. */
  readonly 'actual-size'?: number;
  readonly 'cluster-size'?: number;
  readonly encrypted?: boolean;
  readonly snapshots?: readonly { readonly name: string }[];
  readonly 'format-specific'?: { readonly data?: { readonly 'data-file'?: string } };
  readonly 'backing-image'?: ImageFacts;
}

export interface BitmapFacts {
  readonly name?: string;
  /** Dirty bytes. */
  readonly count: number;
  readonly recording?: boolean;
  /** The bitmap was not closed in order, and may lack writes. */
  readonly inconsistent?: boolean;
}

export function readNodes(qmp: Qmp): Promise<readonly NodeFacts[]> {
  return qmp.ask('query-named-block-nodes');
}

export async function readNode(qmp: Qmp, name: string): Promise<NodeFacts> {
  const node = (await readNodes(qmp)).find((each) => each['node-name'] === name);
  if (node !== undefined) return node;
  throw new DwcpError('ERR_DWCP_GUEST_STATE', `block node ${name} was removed during the move`, {
    hint: 'Move the VM again, as it is now.',
  });
}

/** The image and its backing files, nearest first. */
export function chainOf(image: ImageFacts | undefined): readonly ImageFacts[] {
  return image === undefined ? [] : [image, ...chainOf(image['backing-image'])];
}
