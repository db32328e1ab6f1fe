/**
 * Confines the paths of plain QEMU VMs on a host that has run an earlier release, or that was set up
 * by its `dwcp init` or `dwcp join`. Those two have always written `identity.renew`.
 */
import type { StartNodeOptions } from '../../api.ts';
import { absolutePathOf, pathsInArguments } from '../../hypervisors/qemu/host-files/named-paths.ts';
import {
  hasInheritedPaths,
  type InheritedVmPaths,
  inheritedPathsFileOf,
  writeInheritedPaths,
} from '../../hypervisors/qemu/startup/inherited-paths.ts';
import type { DefinedVm, VmSpec } from '../../ports/vms.ts';
import { allowedDirectoriesFor } from '../../protocols/libvirt/allow/check.ts';
import type { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import { toPromise } from '../../util/promised.ts';
import type { SpawnedNode } from './spawn.ts';

/** Until this host has caught up with the log, it allows every path, as it did before. */
export function confinePathsAfterUpgrade(options: StartNodeOptions, node: SpawnedNode): void {
  const { dataDir, identity, qemu, libvirt, logger } = options;
  const file = inheritedPathsFileOf(dataDir);
  const isUpgraded = node.hasRunEarlierRelease || identity.renew === true;
  if (!isUpgraded || qemu?.allow?.paths || hasInheritedPaths(dataDir)) return;
  const confine = async (): Promise<void> => {
    const paths = allowedDirectoriesFor('image', libvirt?.allow ?? {});
    writeInheritedPaths(dataDir, { paths, vms: await pathsInUse(node) });
    const what = 'plain QEMU VMs may now name only the paths in this file and in qemu.allow.paths';
    logger?.warn({ file }, what);
  };
  const warn = (error: unknown): void =>
    logger?.warn({ err: error }, 'plain QEMU VMs may still name any file; set qemu.allow.paths');
  const run = (): void => void confine().catch(warn);
  if (node.log.hasCaughtUp) run();
  else node.log.caughtUpListeners.push(run);
}

async function pathsInUse({ log, vms }: SpawnedNode): Promise<readonly InheritedVmPaths[]> {
  const definitions = await toPromise<readonly DefinedVm[]>((done) => vms.listings.vms(done));
  const specByVm = new Map(definitions.map(({ vm, spec }) => [vm, spec]));
  const { machine } = log;
  const names = new Set([...specByVm.keys(), ...machine.list().map(({ vm }) => vm)]);
  const plainVms = [...names].filter((vm) => vms.knowledge.domains.get(vm) === null);
  return Promise.all(plainVms.map((vm) => inheritedPathsOf(vm, specByVm.get(vm), machine)));
}

export async function inheritedPathsOf(
  vm: string,
  spec: VmSpec | undefined,
  machine: OwnershipMachine,
): Promise<InheritedVmPaths> {
  const images = machine.histories.get(vm)?.images ?? [];
  // The former files of a disk include its backing files.
  const diskFiles = images.flatMap(({ file, formerFiles }) => [file, ...formerFiles]);
  const paths = [...new Set([...(await definedPathsOf(spec)), ...diskFiles])];
  return { vm, paths, isComplete: false };
}

async function definedPathsOf(spec: VmSpec | undefined): Promise<readonly string[]> {
  if (spec?.kind !== 'qemu') return [];
  const directory = process.cwd();
  const named = (await pathsInArguments(spec.args, directory)).map(({ name }) => name);
  return [...named, ...spec.sharedDisks, ...spec.localDisks].map((name) =>
    absolutePathOf(name, directory),
  );
}
