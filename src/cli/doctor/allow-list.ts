/** Checks that domains can arrive on this host's storage pools, such as one defined after `dwcp init`. */
import { dirname } from 'node:path';
import { directoriesFor } from '../../protocols/libvirt/allow/check.ts';
import { isInsideDirectories } from '../../protocols/vmm/allow-list.ts';
import { storagePools } from '../setup/storage-pools.ts';
import { agentConfigOf } from './agent-config.ts';
import { type Finding, okFinding, warning } from './finding.ts';
import type { DoctorHost } from './host.ts';

export function probeAllowList(host: DoctorHost): readonly Finding[] {
  const config = agentConfigOf(host);
  if (config === null) return [];
  const { file, dataDir, libvirt } = config;
  const allowed = directoriesFor('image', libvirt?.allow ?? {});
  const refused = storagePools(host, [dirname(file), dataDir])
    .flatMap(({ paths, objection }) => (objection === null ? paths : []))
    .filter((path) => !isInsideDirectories(path, allowed))
    .join(', ');
  if (refused === '') return [okFinding('allow list', allowed.join(', '))];
  const fix = `Add ${refused} to libvirt.allow.paths in ${file}, and run: systemctl restart dwcp`;
  return [warning('allow list', `no domain with a disk in ${refused} can arrive here`, fix)];
}
