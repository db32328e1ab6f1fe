/** Checks that domains can arrive on this host's storage pools, such as one defined after `dwcp init`. */
import { dirname } from 'node:path';
import { loadAgentConfig } from '../../agent/config.ts';
import { directoriesFor, isBelow } from '../../protocols/libvirt/allow/check.ts';
import { outcomeOf } from '../../util/errors.ts';
import { configPath } from '../config-file.ts';
import { storagePools } from '../setup/storage-pools.ts';
import { type Finding, fine, warning } from './finding.ts';
import type { DoctorHost } from './host.ts';

/** Finds nothing on a host that has no usable configuration. */
export function probeAllowList(host: DoctorHost): readonly Finding[] {
  const file = configPath(undefined);
  if (host.readText(file) === null) return [];
  const config = outcomeOf(() => loadAgentConfig(file));
  if (!config.ok) return [];
  const { dataDir, libvirt } = config.value;
  const allowed = directoriesFor('image', libvirt?.allow ?? {});
  const refused = storagePools(host, [dirname(file), dataDir])
    .flatMap(({ paths, objection }) => (objection === null ? paths : []))
    .filter((path) => !isBelow(path, allowed))
    .join(', ');
  if (refused === '') return [fine('allow list', allowed.join(', '))];
  const fix = `Add ${refused} to libvirt.allow.paths in ${file}, and run: systemctl restart dwcp`;
  return [warning('allow list', `no domain with a disk in ${refused} can arrive here`, fix)];
}
