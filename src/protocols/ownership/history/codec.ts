/**
 * The binary encoding of VM histories, and of the `ran` command with which an owner reports the
 * images that its VM has open.
 */

import type {
  CurrentImage,
  OpenImage,
  RunReportCommand,
  VmHistory,
} from '../../../ports/ownership/history.ts';
import type { ByteReader, ByteWriter } from '../bytes.ts';

export function writeRunReport(
  writer: ByteWriter,
  { vm, epoch, host, images }: RunReportCommand,
): ByteWriter {
  writer.name(vm).number(epoch).name(host);
  return writer.list(images, ({ drive, file, format, backingFiles, isShared }) => {
    writer.document(drive).document(file).document(format);
    writer.list(backingFiles, (backing) => writer.document(backing)).byte(isShared ? 1 : 0);
  });
}

export function readRunReport(reader: ByteReader): RunReportCommand {
  const readImage = (): OpenImage => ({
    drive: reader.document(),
    file: reader.document(),
    format: reader.document(),
    backingFiles: reader.list(() => reader.document()),
    isShared: reader.flag(),
  });
  const [vm, epoch, host] = [reader.name(), reader.number(), reader.name()];
  return { type: 'ran', vm, epoch, host, images: reader.list(readImage) };
}

export function writeHistory(writer: ByteWriter, history: VmHistory): void {
  const writeOptionalName = (name: string | null): void =>
    void writer.optional(name, (presentName) => writer.name(presentName));
  writer.number(history.lastEpoch).name(history.lastOwner);
  writeOptionalName(history.migratedFrom);
  writeOptionalName(history.claimedFrom);
  writer.number(history.ranEpoch);
  writeOptionalName(history.copyingMigration);
  writer.list(history.images, ({ drive, file, format, host, formerFiles, movedAt }) => {
    writer.optional(drive, (name) => writer.document(name));
    writer.document(file).document(format);
    writeOptionalName(host);
    writer.list(formerFiles, (former) => writer.document(former)).number(movedAt);
  });
  writer.byte(history.isSameRun ? 1 : 0);
  writeOptionalName(history.unreportedOn);
  writer.number(history.revision);
}

export function readHistory(reader: ByteReader): VmHistory {
  const readOptionalName = (): string | null => reader.optional(() => reader.name());
  const readImage = (): CurrentImage => ({
    drive: reader.optional(() => reader.document()),
    file: reader.document(),
    format: reader.document(),
    host: readOptionalName(),
    formerFiles: reader.list(() => reader.document()),
    movedAt: reader.number(),
  });
  return {
    lastEpoch: reader.number(),
    lastOwner: reader.name(),
    migratedFrom: readOptionalName(),
    claimedFrom: readOptionalName(),
    ranEpoch: reader.number(),
    copyingMigration: readOptionalName(),
    images: reader.list(readImage),
    isSameRun: reader.flag(),
    unreportedOn: readOptionalName(),
    revision: reader.number(),
  };
}
