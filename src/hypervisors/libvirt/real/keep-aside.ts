/** Keeps what libvirt would delete with a definition, and nobody could recreate. */
import { mkdir, readdir, rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Logger } from 'pino';
import type { DomainId } from '../../../ports/libvirt/daemon.ts';
import { definitionChecksum } from '../../../protocols/libvirt/definition.ts';
import { syncPathAsync } from '../../../util/replace-file.ts';
import { storage } from '../../storage/storage.ts';

export type WarningLogger = Pick<Logger, 'warn'> | undefined;

export const DEFINITIONS_PER_DOMAIN_MAX = 16;

/** Implements `LibvirtDriverHost.keepDefinition`. */
export async function keepDefinition(
  dataDir: string,
  { name, uuid }: DomainId,
  xml: string,
  logger: WarningLogger,
): Promise<void> {
  const directory = join(dataDir, 'dropped-definitions', uuid);
  const fileName = `${definitionChecksum(xml)}.xml`;
  const file = join(directory, fileName);
  await mkdir(directory, { recursive: true, mode: 0o700 });
  const earlierNames = await readdir(directory);
  await writeFile(file, xml, { mode: 0o600 });
  await syncPathAsync(file);
  // libvirt may refuse again and again to drop the definition.
  if (earlierNames.includes(fileName)) return;
  const what = `dwcp drops a definition or snapshot list of "${name}" that the cluster does not have`;
  logger?.warn({ vm: name }, `${what}. You may need it, so it is kept as ${file}`);
  await removeOldest(earlierNames.map((each) => join(directory, each)));
}

async function removeOldest(files: readonly string[]): Promise<void> {
  const dated = await Promise.all(
    files.map(async (file) => ({ file, modifiedMs: (await stat(file)).mtimeMs })),
  );
  dated.sort((a, b) => b.modifiedMs - a.modifiedMs);
  for (const { file } of dated.slice(DEFINITIONS_PER_DOMAIN_MAX - 1)) await rm(file);
}

/** libvirt neither restores nor deletes the file under its new name. */
export async function moveSavedMemoryAside(
  name: string,
  file: string,
  logger: WarningLogger,
): Promise<void> {
  const keptFile = `${file}.${Date.now()}`;
  await storage.rename(file, keptFile);
  const what = `"${name}" has run elsewhere since its memory was saved here, so that no longer matches its disks`;
  logger?.warn({ vm: name }, `${what}. It is kept as ${keptFile}, which you may delete`);
}
