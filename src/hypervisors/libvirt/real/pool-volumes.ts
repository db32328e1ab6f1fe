/**
 * Adds the places of pool volumes to the XML that libvirt returns, and makes libvirt find the
 * volumes in the XML that it is given.
 */
import { normalize } from 'node:path';
import type { LibvirtConnection } from '../../../ports/libvirt/daemon.ts';
import {
  type Pool,
  type PoolVolume,
  placeInPool,
  refuseOtherPath,
  type VolumePlace,
  volumesOf,
  withVolumePlaces,
} from '../../../protocols/libvirt/disks/pool-volumes.ts';
import { formatXml, parseXml } from '../../../protocols/libvirt/xml.ts';
import type { Completion } from '../../../util/errors.ts';
import { complete } from '../../../util/promised.ts';

export interface PoolAccess {
  pools(): readonly Pool[];
  /** Fails unless the pool is active and lists the volume. */
  pathOf(volume: PoolVolume): Promise<string>;
  refresh(pool: string): Promise<void>;
}

export function withPoolVolumes(libvirt: LibvirtConnection, access: PoolAccess): LibvirtConnection {
  const afterFinding = (xml: string, fail: Completion<never>, next: () => void): void => {
    if (!hasVolumes(xml)) return next();
    complete(
      () => findVolumes(xml, access),
      (found) => (found.ok ? next() : fail(found)),
    );
  };
  return {
    ...libvirt,
    xml: (id, flags, done) =>
      libvirt.xml(id, flags, (read) => {
        if (read.ok && hasVolumes(read.value)) complete(() => placed(read.value, access), done);
        else done(read);
      }),
    begin: (id, flags, done) =>
      libvirt.begin(id, flags, (begun) => {
        if (!begun.ok || !hasVolumes(begun.value.xml)) return done(begun);
        complete(
          async () => ({ ...begun.value, xml: await placed(begun.value.xml, access) }),
          done,
        );
      }),
    define: (xml, done) => afterFinding(xml, done, () => libvirt.define(xml, done)),
    prepare: (phase, done) =>
      afterFinding(phase.parameters['destination_xml'] ?? '', done, () =>
        libvirt.prepare(phase, done),
      ),
  };
}

function hasVolumes(xml: string): boolean {
  return xml.includes(" type='volume'");
}

/** Asks libvirt only about LUNs, because it names no volume of a pool that is down. */
async function placed(xml: string, access: PoolAccess): Promise<string> {
  const domain = parseXml(xml);
  const pools = access.pools();
  const keyOf = ({ pool, name }: PoolVolume): string => `${pool}/${name}`;
  const luns = new Map<string, VolumePlace>();
  for (const volume of volumesOf(domain).filter((each) => placeInPool(each, pools) === null)) {
    const file = await access.pathOf(volume).catch(() => null);
    if (file !== null) luns.set(keyOf(volume), { file });
  }
  return formatXml(
    withVolumePlaces(domain, (each) => placeInPool(each, pools) ?? luns.get(keyOf(each)) ?? null),
  );
}

/**
 * A pool lists a volume that another host or a migration created only after a refresh. If it is still
 * missing then, libvirt says so when it needs the volume.
 */
async function findVolumes(xml: string, access: PoolAccess): Promise<void> {
  for (const volume of volumesOf(parseXml(xml))) {
    const path = await access
      .pathOf(volume)
      .catch(() => access.refresh(volume.pool).then(() => access.pathOf(volume)))
      .catch(() => null);
    if (path !== null) refuseOtherPath(volume, normalize(path));
  }
}
