/** The program that the package runs before its removal. It exits with 1 to refuse. */

import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { AdminClient } from '../../agent/admin-client.ts';
import { DEFAULT_CONFIG_FILE } from '../../agent/config-file.ts';
import { hookFileOf } from '../../hypervisors/libvirt/real/hook.ts';
import { parseGuardedUuids } from '../../hypervisors/libvirt/real/hook-program.ts';
import { readTextIfPresent } from '../../hypervisors/process/find.ts';
import { DEFAULT_LIBVIRT_SOCKET } from '../../ports/libvirt/daemon.ts';
import { loadConfig, withAgent } from '../agent-connection.ts';
import { printNote } from '../output.ts';
import { judgePackageRemoval, type PackageRemovalFacts } from './removal.ts';

/** libvirt's definitions and running domains. The files are there even if its daemon is stopped. */
const DOMAIN_XML_DIRECTORIES = ['/etc/libvirt/qemu', '/run/libvirt/qemu'];
const DATA_DIRECTORY_PARENT = '/var/lib/dwcp';
/** An agent that has just started keeps a released domain in its hook for a minute. */
const HOOK_UPDATE_TIMEOUT_MS = 75_000;
const POLL_INTERVAL_MS = 250;

const facts = await withAgent({ config: DEFAULT_CONFIG_FILE }, removalFactsFromAgent).catch(
  removalFactsFromFiles,
);
const { isAllowed, lines } = judgePackageRemoval({
  ...facts,
  localVms: [...new Set(facts.localVms)],
});
for (const line of lines) printNote(line);
process.exitCode = isAllowed ? 0 : 1;

async function removalFactsFromAgent(client: AdminClient): Promise<PackageRemovalFacts> {
  if ((await client.status()).group.leader !== null) await awaitHookUpdate(client);
  const { node: self, guests, owners } = await client.status();
  const defined = (await client.definedVms()).filter((each) => !('isDeleted' in each));
  const vms = new Set([...owners, ...defined].map(({ vm }) => vm));
  return {
    localVms: [...guests.map(({ name }) => name), ...guardedDomains()],
    cluster: { self, members: await client.groupMembers(), vms: [...vms] },
  };
}

/** A released domain that is still in the hook when the agent stops could never start again. */
async function awaitHookUpdate(client: AdminClient): Promise<void> {
  const isHookCurrent = async (): Promise<boolean> => {
    const adoptedUuids = (await client.definedVms()).map(({ spec }) => 'uuid' in spec && spec.uuid);
    return guardedUuids().every((uuid) => adoptedUuids.includes(uuid));
  };
  if (await isHookCurrent()) return;
  printNote("Waiting up to a minute until libvirt's hook drops the released domains.");
  const untilMs = performance.now() + HOOK_UPDATE_TIMEOUT_MS;
  while (performance.now() < untilMs && !(await isHookCurrent())) await sleep(POLL_INTERVAL_MS);
}

async function removalFactsFromFiles(): Promise<PackageRemovalFacts> {
  const dataDirs = await loadConfig(DEFAULT_CONFIG_FILE).then(
    ({ dataDir }) => [dataDir],
    () => listDirectory(DATA_DIRECTORY_PARENT).map((name) => join(DATA_DIRECTORY_PARENT, name)),
  );
  const recordedVms = dataDirs.flatMap((dataDir) => listDirectory(join(dataDir, 'guest')));
  return { localVms: [...recordedVms, ...guardedDomains()], cluster: null };
}

function guardedUuids(): readonly string[] {
  return parseGuardedUuids(readTextIfPresent(hookFileOf(DEFAULT_LIBVIRT_SOCKET)));
}

function guardedDomains(): readonly string[] {
  const uuids = guardedUuids();
  const isGuardedByHook = (file: string): boolean =>
    uuids.includes(/<uuid>(.*?)</.exec(readTextIfPresent(file))?.[1] ?? '');
  return DOMAIN_XML_DIRECTORIES.flatMap((directory) =>
    listDirectory(directory)
      .filter((name) => name.endsWith('.xml') && isGuardedByHook(join(directory, name)))
      .map((name) => name.replace(/\.xml$/, '')),
  );
}

function listDirectory(directory: string): readonly string[] {
  return existsSync(directory) ? readdirSync(directory) : [];
}
