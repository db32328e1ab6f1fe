/**
 * Adds the places of pool volumes to the XML that libvirt returns, and makes libvirt find the
 * volumes in the XML that it is given.
 */
import { normalize } from 'node:path';
import type { LibvirtConnection } from '../../../ports/libvirt/daemon.ts';
import {
  checkVolumePath,
  locateInPool,
  type Pool,
  type PoolVolume,
  poolVolumesOf,
  type VolumeLocation,
  withVolumeLocations,
} from '../../../protocols/libvirt/disks/pool-volumes.ts';
import { formatXml, parseXml } from '../../../protocols/libvirt/xml.ts';
import type { Completion } from '../../../util/errors.ts';
import { completeFromPromise } from '../../../util/promised.ts';

export interface PoolAccess {
  pools(): readonly Pool[];
  /** Fails unless the pool is active and lists the volume. */
  pathOf(volume: PoolVolume): Promise<string>;
  refresh(pool: string): Promise<void>;
}

export function withPoolVolumeRefresh(
  libvirt: LibvirtConnection,
  access: PoolAccess,
): LibvirtConnection {
  const afterVolumeRefresh = (xml: string, fail: Completion<never>, next: () => void): void => {
    if (!hasPoolVolumes(xml)) return next();
    completeFromPromise(
      () => refreshAndCheckVolumes(xml, access),
      (found) => (found.ok ? next() : fail(found)),
    );
  };
  return {
    ...libvirt,
    xml: (id, flags, done) =>
      libvirt.xml(id, flags, (read) => {
        if (read.ok && hasPoolVolumes(read.value))
          completeFromPromise(() => resolveVolumeLocations(read.value, access), done);
        else done(read);
      }),
    beginMigration: (id, flags, done) =>
      libvirt.beginMigration(id, flags, (beginOutcome) => {
        if (!beginOutcome.ok || !hasPoolVolumes(beginOutcome.value.xml)) return done(beginOutcome);
        completeFromPromise(
          async () => ({
            ...beginOutcome.value,
            xml: await resolveVolumeLocations(beginOutcome.value.xml, access),
          }),
          done,
        );
      }),
    define: (xml, done) => afterVolumeRefresh(xml, done, () => libvirt.define(xml, done)),
    prepareMigration: (phase, done) =>
      afterVolumeRefresh(phase.parameters['destination_xml'] ?? '', done, () =>
        libvirt.prepareMigration(phase, done),
      ),
  };
}

function hasPoolVolumes(xml: string): boolean {
  return xml.includes(" type='volume'");
}

/** Asks libvirt only about LUNs, because it names no volume of a pool that is down. */
async function resolveVolumeLocations(xml: string, access: PoolAccess): Promise<string> {
  const domain = parseXml(xml);
  const pools = access.pools();
  const keyOf = ({ pool, name }: PoolVolume): string => `${pool}/${name}`;
  const luns = new Map<string, VolumeLocation>();
  for (const volume of poolVolumesOf(domain).filter((each) => locateInPool(each, pools) === null)) {
    const file = await access.pathOf(volume).catch(() => null);
    if (file !== null) luns.set(keyOf(volume), { file });
  }
  return formatXml(
    withVolumeLocations(
      domain,
      (each) => locateInPool(each, pools) ?? luns.get(keyOf(each)) ?? null,
    ),
  );
}

/**
 * A pool lists a volume that another host or a migration created only after a refresh. If it is still
 * missing then, libvirt says so when it needs the volume.
 */
async function refreshAndCheckVolumes(xml: string, access: PoolAccess): Promise<void> {
  for (const volume of poolVolumesOf(parseXml(xml))) {
    const path = await access
      .pathOf(volume)
      .catch(() => access.refresh(volume.pool).then(() => access.pathOf(volume)))
      .catch(() => null);
    if (path !== null) checkVolumePath(volume, normalize(path));
  }
}
