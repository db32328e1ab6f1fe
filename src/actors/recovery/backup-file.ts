/**
 * The backup file: JSON with every VM's definition, placement rules and volumes, the cluster's
 * settings, and the embedder's documents.
 */
import { z } from 'zod';
import type { Clock } from '../../ports/clock.ts';
import type { SettingValue } from '../../ports/settings.ts';
import type { SnapshotHasher } from '../../protocols/consensus/application.ts';
import { hashParts } from '../../protocols/consensus/hashing.ts';
import { DwcpError, succeeded } from '../../util/errors.ts';
import { mapInterruptibly, runInSlices } from '../../util/slices.ts';
import { call, type Steps } from '../../util/steps.ts';
import { DEFINITION_DOCUMENT_KIND } from '../definitions/definition.ts';
import { RULES_DOCUMENT_KIND } from '../placement/rules-json.ts';
import { vmNameSchema } from '../schemas.ts';
import { SETTING_DOCUMENT_KIND } from '../settings/settings.ts';
import { EXEMPTION_KIND, type StoredExemption } from '../vms/domains/documents.ts';
import { VOLUME_DOCUMENT_KIND } from '../volumes/registry.ts';
import { parseJsonParts, stringifyInParts } from './json-parts.ts';
import { documentsSchema, type SavedDocument } from './saved-documents.ts';
import { type SavedVm, withAssumedRun } from './saved-vm.ts';

export interface BackupContent {
  readonly cluster: string;
  readonly takenAtMs: number;
  readonly vms: readonly SavedVm[];
  /** Absent if the cluster had none. */
  readonly documents?: readonly SavedDocument[] | undefined;
  /** By key. Absent if the cluster had none. */
  readonly settings?: Readonly<Record<string, SettingValue>> | undefined;
  /** The domains that `libvirt.adopt` leaves alone, by UUID. Absent if there were none. */
  readonly exemptions?: Readonly<Record<string, StoredExemption>> | undefined;
}

/** 0.3.0 refuses this format, instead of dropping what guards a start. */
const BACKUP_FORMAT = 'dwcp backup 3';
const EARLIER_FORMATS = ['dwcp backup 1', 'dwcp backup 2'];

/** The file, its content and the list of VMs. Each VM is below these levels of the JSON. */
const JSON_SPLIT_DEPTH = 3;

const vmSchema: z.ZodType<SavedVm> = z.object({
  vm: vmNameSchema,
  definition: DEFINITION_DOCUMENT_KIND.schema.nullable(),
  rules: RULES_DOCUMENT_KIND.schema.nullable(),
  volumes: VOLUME_DOCUMENT_KIND.schema.optional(),
});
const backupContentSchema = z.object({
  cluster: z.string().max(64),
  takenAtMs: z.number(),
  vms: z.array(z.unknown()),
  documents: documentsSchema.optional(),
  settings: z.record(z.string(), SETTING_DOCUMENT_KIND.schema).optional(),
  exemptions: z.record(z.guid(), EXEMPTION_KIND.schema).optional(),
});
const backupFileSchema = z.object({ format: z.string(), sha256: z.string(), content: z.unknown() });

/** A backup can have 100 MB, so it is written and read in slices. */
export interface BackupCodecDependencies {
  readonly digest: SnapshotHasher;
  readonly clock: Clock;
}

/** Returns the file's text in parts. */
export function* encodeBackup(
  content: BackupContent,
  tools: BackupCodecDependencies,
): Steps<readonly string[]> {
  const file = { format: BACKUP_FORMAT, sha256: yield* checksum(content, tools), content };
  const parts = mapInterruptibly(stringifyInParts(file, JSON_SPLIT_DEPTH, '  '), (part) => part);
  return [...(yield* runInSlices(tools.clock, parts)), '\n'];
}

/** Throws a `DwcpError` unless the whole file is sound. */
export function* decodeBackup(
  parts: readonly string[],
  tools: BackupCodecDependencies,
): Steps<BackupContent> {
  const [first = '', ...rest] = parts.filter((part) => part !== '');
  const parseWork = parseJsonParts([first.replace(/^\uFEFF/, ''), ...rest], JSON_SPLIT_DEPTH);
  const file = backupFileSchema.safeParse(yield* runInSlices(tools.clock, parseWork)).data;
  if (file === undefined) throw unusableBackupError('it is truncated, or is no backup of dwcp');
  const isEarlierFormat = EARLIER_FORMATS.includes(file.format);
  if (file.format !== BACKUP_FORMAT && !isEarlierFormat) {
    throw unusableBackupError('another release of dwcp wrote it');
  }
  if (!(yield* matchesChecksum(file.content ?? null, file.sha256, tools))) {
    throw unusableBackupError(
      'its checksum does not match, so it was damaged or edited, or a program such as "jq -S" reordered its keys',
    );
  }
  const saved = validate(backupContentSchema, file.content, []);
  const vms = mapInterruptibly(saved.vms.entries(), ([at, entry]) => {
    const vm = validate(vmSchema, entry, ['vms', at]);
    return isEarlierFormat
      ? { ...vm, definition: vm.definition && withAssumedRun(vm.definition) }
      : vm;
  });
  return { ...saved, vms: yield* runInSlices(tools.clock, vms) };
}

function validate<T>(schema: z.ZodType<T>, value: unknown, path: readonly PropertyKey[]): T {
  const read = schema.safeParse(value);
  if (read.success) return read.data;
  throw unusableBackupError(
    `${[...path, ...(read.error.issues[0]?.path ?? [])].join('.')} is invalid`,
  );
}

function* checksum(content: unknown, { digest, clock }: BackupCodecDependencies): Steps<string> {
  const utf8 = new TextEncoder();
  const encodeWork = mapInterruptibly(stringifyInParts(content, JSON_SPLIT_DEPTH - 1, ''), (part) =>
    utf8.encode(part),
  );
  const parts = yield* runInSlices(clock, encodeWork);
  return yield* call<string>((done) => hashParts(digest, parts, (sum) => done(succeeded(sum))));
}

function* matchesChecksum(
  content: unknown,
  sha256: string,
  tools: BackupCodecDependencies,
): Steps<boolean> {
  try {
    return (yield* checksum(content, tools)) === sha256;
  } catch {
    // `JSON.parse` accepts nesting that overflows the stack of `JSON.stringify`.
    return false;
  }
}

function unusableBackupError(why: string): DwcpError {
  return new DwcpError('ERR_DWCP_CORRUPT', `cannot restore the backup: ${why}`, {
    hint: 'Nothing was changed. Use a file as "dwcp backup" wrote it.',
  });
}
