/** The driver's record of each active domain, which tells a later agent of an unfinished migration. */
import { join } from 'node:path';
import { z } from 'zod';
import type { DomainRecord, DomainRecords } from '../../ports/libvirt/host.ts';
import type { RecordFiles } from '../../ports/storage.ts';
import { ifPresent, listRecordFiles, type RecordRead, readRecordFile } from '../record-file.ts';

/** Leaves room for the endings of a note's file. */
const FILE_NAME_MAX = 246;

const schema: z.ZodType<DomainRecord> = z.looseObject({ name: z.string(), uuid: z.string() });

export function openDomainRecords(files: RecordFiles, directory: string): DomainRecords {
  /** A note that becomes unreadable, or that someone deletes, must not make this agent forget a migration. */
  const lastSeen = new Map<string, DomainRecord>();
  const missedPaths = new Set<string>();
  const pathOf = (name: string): string => join(directory, `${fileNameOf(name)}.json`);
  const examine = (path: string): RecordRead<DomainRecord> =>
    readRecordFile(files, path, (text) => schema.parse(JSON.parse(text)));
  const collect = (path: string): DomainRecord | readonly [] => {
    const read = examine(path);
    if (read.type === 'unreadable') missedPaths.add(path);
    else missedPaths.delete(path);
    return ifPresent(read) ?? [];
  };
  return {
    all: () =>
      listRecordFiles(files, directory)
        .filter((file) => file.endsWith('.json'))
        .flatMap((file) => collect(join(directory, file))),
    takeMissedRecords: () => [...missedPaths].flatMap(collect),
    read: (name) => {
      const read = examine(pathOf(name));
      if (read.type === 'present') lastSeen.set(name, read.value);
      return lastSeen.get(name) ?? null;
    },
    problemWith: (name) => {
      const read = examine(pathOf(name));
      return read.type === 'unreadable' ? read.error : null;
    },
    write: (record) => {
      files.makeDirectory(directory);
      files.write(pathOf(record.name), JSON.stringify(record));
      lastSeen.set(record.name, record);
      missedPaths.delete(pathOf(record.name));
    },
    remove: (name) => {
      files.remove(pathOf(name));
      lastSeen.delete(name);
    },
  };
}

/** Encoding makes a name in another script up to three times as long. */
function fileNameOf(name: string): string {
  const encoded = encodeURIComponent(name);
  return encoded.length <= FILE_NAME_MAX ? encoded : `=${name}`;
}
