/**
 * Disks of `type='volume'`, which name a pool instead of a path. dwcp adds a volume's place to its
 * `<source>`, where libvirt ignores it. So every host can treat it like any other disk.
 */

import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { descendants, find, findAll, updateElements, withAttributes } from '../xml.ts';

export interface Pool {
  readonly name: string;
  /** Such as `dir` or `iscsi`. Null if the definition cannot be read. */
  readonly type: string | null;
  /** The directory of its files or devices. Empty if it has none. */
  readonly path: string;
  readonly servers: readonly string[];
  /** What the pool is made from, such as an iSCSI target. */
  readonly device: string;
}

export interface PoolVolume {
  readonly pool: string;
  readonly name: string;
  /** QEMU itself logs in to the pool's iSCSI target. */
  readonly usesQemuIscsi: boolean;
  /** The path that was added to the XML. */
  readonly file: string | null;
}

/** The attributes to add to a `<source>`. */
export type VolumeLocation =
  | { readonly file: string }
  | { readonly protocol: string; readonly name: string };

/** Reads a disk or a backing store. Null unless it is a volume. */
export function poolVolumeOf(layer: XmlElement): PoolVolume | null {
  const { pool, volume, mode, file = null } = find(layer, 'source')?.attributes ?? {};
  if (layer.attributes['type'] !== 'volume' || !pool || !volume) return null;
  return { pool, name: volume, usesQemuIscsi: mode === 'direct', file };
}

export function poolVolumesOf(domain: XmlElement): readonly PoolVolume[] {
  return findAll(domain, 'devices/disk')
    .flatMap(descendants)
    .flatMap((layer) => poolVolumeOf(layer) ?? []);
}

/** Null for an unknown pool, and for the host's device of a LUN, which only libvirt can name. */
export function locateInPool(
  { pool: poolName, name, usesQemuIscsi }: PoolVolume,
  pools: readonly Pool[],
): VolumeLocation | null {
  const pool = pools.find((each) => each.name === poolName);
  if (pool === undefined) return null;
  if (pool.type === 'iscsi-direct' || (pool.type === 'iscsi' && usesQemuIscsi))
    return { protocol: 'iscsi', name: `${pool.device}/${name.split(':').at(-1)}` };
  const hasLuns = pool.type === 'iscsi' || pool.type === 'scsi';
  return hasLuns || pool.path === '' ? null : { file: `${pool.path}/${name}` };
}

export function withVolumeLocations(
  domain: XmlElement,
  locationOf: (volume: PoolVolume) => VolumeLocation | null,
): XmlElement {
  const withLocation = (layer: XmlElement): XmlElement => {
    const volume = poolVolumeOf(layer);
    const location = (volume && locationOf(volume)) ?? {};
    const updatedLayer = updateElements(layer, 'source', (source) =>
      withAttributes(source, location),
    );
    return updateElements(updatedLayer, 'backingStore', withLocation);
  };
  return updateElements(domain, 'devices/disk', withLocation);
}

/** Throws unless the volume is at `path` on both hosts. dwcp has checked that path and no other. */
export function checkVolumePath({ pool, name, file }: PoolVolume, path: string): void {
  if (file === null || file === path) return;
  const what = `volume "${name}" of the pool "${pool}" is ${path} on this host, but the VM uses ${file}`;
  throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: `Give the pool the same path on every host. See it with: ${shell`virsh pool-dumpxml ${pool}`}`,
  });
}
