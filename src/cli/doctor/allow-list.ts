/** Checks that domains can arrive on this host's storage pools, such as one defined after `dwcp init`. */
import { dirname } from 'node:path';
import { allowedDirectoriesFor } from '../../protocols/libvirt/allow/check.ts';
import { isInsideDirectories } from '../../protocols/vmm/allow-list.ts';
import { storagePools } from '../setup/storage-pools.ts';
import { agentConfigOf } from './agent-config.ts';
import { type Finding, okFinding, warningFinding } from './finding.ts';
import type { DoctorHost } from './host.ts';

export function probePathAllowList(host: DoctorHost): readonly Finding[] {
  const config = agentConfigOf(host);
  if (config === null) return [];
  const { file, dataDir, libvirt } = config;
  const allowedDirectories = allowedDirectoriesFor('image', libvirt?.allow ?? {});
  const refusedPathsText = storagePools(host, [dirname(file), dataDir])
    .flatMap(({ paths, exclusionReason }) => (exclusionReason === null ? paths : []))
    .filter((path) => !isInsideDirectories(path, allowedDirectories))
    .join(', ');
  if (refusedPathsText === '') return [okFinding('allow list', allowedDirectories.join(', '))];
  const fix = `Add ${refusedPathsText} to libvirt.allow.paths in ${file}, and run: systemctl restart dwcp`;
  return [
    warningFinding(
      'allow list',
      `no domain with a disk in ${refusedPathsText} can arrive here`,
      fix,
    ),
  ];
}
