/** The driver's record of each active domain, which tells a later agent of an unfinished migration. */
import { join } from 'node:path';
import { z } from 'zod';
import type { DomainRecord, DomainRecords } from '../../ports/libvirt/host.ts';
import type { RecordFiles } from '../../ports/storage.ts';
import {
  listRecordFiles,
  type RecordRead,
  readRecordFile,
  valueIfPresent,
} from '../host/record-file.ts';

/** Leaves room for the endings of a note's file. */
const FILE_NAME_LENGTH_MAX = 246;

const schema: z.ZodType<DomainRecord> = z.looseObject({ name: z.string(), uuid: z.string() });

export function openDomainRecords(files: RecordFiles, directory: string): DomainRecords {
  /** A note that becomes unreadable, or that someone deletes, must not make this agent forget a migration. */
  const lastKnownRecords = new Map<string, DomainRecord>();
  const unreadablePaths = new Set<string>();
  const pathOf = (name: string): string => join(directory, `${fileNameOf(name)}.json`);
  const readAtPath = (path: string): RecordRead<DomainRecord> =>
    readRecordFile(files, path, (text) => schema.parse(JSON.parse(text)));
  const readAndTrackFailure = (path: string): DomainRecord | readonly [] => {
    const read = readAtPath(path);
    if (read.type === 'unreadable') unreadablePaths.add(path);
    else unreadablePaths.delete(path);
    return valueIfPresent(read) ?? [];
  };
  return {
    all: () =>
      listRecordFiles(files, directory)
        .filter((file) => file.endsWith('.json'))
        .flatMap((file) => readAndTrackFailure(join(directory, file))),
    takeNewlyReadableRecords: () => [...unreadablePaths].flatMap(readAndTrackFailure),
    read: (name) => {
      const read = readAtPath(pathOf(name));
      if (read.type === 'present') lastKnownRecords.set(name, read.value);
      return lastKnownRecords.get(name) ?? null;
    },
    readErrorOf: (name) => {
      const read = readAtPath(pathOf(name));
      return read.type === 'unreadable' ? read.error : null;
    },
    write: (record) => {
      files.makeDirectory(directory);
      files.write(pathOf(record.name), JSON.stringify(record));
      lastKnownRecords.set(record.name, record);
      unreadablePaths.delete(pathOf(record.name));
    },
    remove: (name) => {
      files.remove(pathOf(name));
      lastKnownRecords.delete(name);
    },
  };
}

/** Encoding makes a name in another script up to three times as long. */
function fileNameOf(name: string): string {
  const encoded = encodeURIComponent(name);
  return encoded.length <= FILE_NAME_LENGTH_MAX ? encoded : `=${name}`;
}
