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
  type VolumeLocation,
  volumesOf,
  withVolumeLocations,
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
        if (read.ok && hasVolumes(read.value))
          complete(() => resolveVolumeLocations(read.value, access), done);
        else done(read);
      }),
    begin: (id, flags, done) =>
      libvirt.begin(id, flags, (beginOutcome) => {
        if (!beginOutcome.ok || !hasVolumes(beginOutcome.value.xml)) return done(beginOutcome);
        complete(
          async () => ({
            ...beginOutcome.value,
            xml: await resolveVolumeLocations(beginOutcome.value.xml, access),
          }),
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
async function resolveVolumeLocations(xml: string, access: PoolAccess): Promise<string> {
  const domain = parseXml(xml);
  const pools = access.pools();
  const keyOf = ({ pool, name }: PoolVolume): string => `${pool}/${name}`;
  const luns = new Map<string, VolumeLocation>();
  for (const volume of volumesOf(domain).filter((each) => locateInPool(each, pools) === null)) {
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
async function findVolumes(xml: string, access: PoolAccess): Promise<void> {
  for (const volume of volumesOf(parseXml(xml))) {
    const path = await access
      .pathOf(volume)
      .catch(() => access.refresh(volume.pool).then(() => access.pathOf(volume)))
      .catch(() => null);
    if (path !== null) checkVolumePath(volume, normalize(path));
  }
}
