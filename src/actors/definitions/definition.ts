/** A VM's definition: its schema, its validation, and what it requires of a host. */

import { z } from 'zod';
import { withoutConfinement } from '../../hypervisors/qemu/confinement/confinement.ts';
import { TEMPLATES_MAX } from '../../hypervisors/qemu/disks/templates.ts';
import { driveSettings } from '../../hypervisors/qemu/launch/drive-names.ts';
import { findBackingFiles } from '../../hypervisors/qemu/launch/replace-image.ts';
import { checkPeerArguments } from '../../hypervisors/qemu/launch-arguments.ts';
import { parseDefinedTaps } from '../../hypervisors/qemu/network/defined-taps.ts';
import {
  type CommandOption,
  OptionSettings,
  readCommandLine,
} from '../../hypervisors/vmm/command-line.ts';
import { ramParts } from '../../hypervisors/vmm/ram-arguments.ts';
import type { DomainSpec } from '../../ports/domains.ts';
import type { EventNote } from '../../ports/events.ts';
import { fileFingerprintSchema } from '../../ports/file-content.ts';
import type { VmHistory } from '../../ports/ownership/history.ts';
import { VM_DEFINITION_PREFIX } from '../../ports/ownership/types.ts';
import type { BackingFileFingerprint, StoredSpec, VmSpec } from '../../ports/vms.ts';
import { vmFactsFromXml } from '../../protocols/libvirt/definition.ts';
import { EMPTY_VM, type VmFacts } from '../../protocols/placement/cluster.ts';
import type { UnconfirmedReason } from '../../protocols/recovery/unconfirmed.ts';
import { filePathOfImageName } from '../../protocols/vmm/disks/image-names.ts';
import { isDeclaredShared } from '../../protocols/volumes/declared.ts';
import { DwcpError } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import type { DocumentKind } from '../consensus/shelf.ts';
import { amount, name, text, validate } from '../schemas.ts';

export interface Definition {
  readonly spec: StoredSpec;
  /**
   * The host that has the VM's local disks, and the VM's last ownership epoch for which those
   * images are current. Null if the VM has no local disks.
   */
  readonly images: { readonly host: string; readonly epoch: number } | null;
  /**
   * The revision of the VM's disk history in the log when the VM was defined. `areCurrent` means
   * that the operator declared the named files current, whatever that history says.
   */
  readonly disks?: { readonly revision: number; readonly areCurrent: boolean } | undefined;
  readonly autostart?: boolean | undefined;
  /** Set by `dwcp vm protect`. */
  readonly wantsProtection?: true | undefined;
  /** Why the VM starts only after `dwcp vm confirm`. */
  readonly unconfirmed?: UnconfirmedReason | undefined;
  /** The backing files that the disks had. Absent if there were none, or none were recorded. */
  readonly templates?: readonly BackingFileFingerprint[] | undefined;
  readonly savedHistory?: SavedHistory | undefined;
}

/** What a restored VM's history said in the cluster that was backed up. */
export interface SavedHistory {
  readonly hasTpmState?: boolean | undefined;
  /** The images that a snapshot may have covered since. */
  readonly images?: readonly string[] | undefined;
  /** Why the definition's disks were out of date. */
  readonly refusal?: string | undefined;
}

/** It counts until the VM has run in this cluster. */
export function savedHistoryOf(
  definition: Definition | null,
  history: VmHistory | null,
): SavedHistory | undefined {
  return history?.ranEpoch ? undefined : definition?.savedHistory;
}

const SPEC_JSON_CHARS_MAX = 16_000;
const QEMU_ARGUMENTS_MAX = 500;
const DEFINE_HELP_HINT = 'See the options of a definition with: dwcp vm define --help';

const specSchema: z.ZodType<VmSpec> = z
  .discriminatedUnion('kind', [
    z.strictObject({
      kind: z.literal('memory'),
      memoryBytes: amount.min(2 ** 20).multipleOf(4096),
      dirtyBytesPerSec: amount.int(),
    }),
    z.strictObject({
      kind: z.literal('qemu'),
      args: z.array(text).min(1).max(QEMU_ARGUMENTS_MAX, `at most ${QEMU_ARGUMENTS_MAX} arguments`),
      sharedDisks: z.array(name),
      localDisks: z.array(name),
      disksAreCurrent: z.boolean().optional(),
    }),
  ])
  .refine(
    (spec) => JSON.stringify(spec).length <= SPEC_JSON_CHARS_MAX,
    `at most ${SPEC_JSON_CHARS_MAX} characters`,
  );

const DOMAIN_XML_CHARS_MAX = 128 << 10;

const domainSchema: z.ZodType<DomainSpec> = z.object({
  kind: z.literal('libvirt'),
  uuid: z.guid(),
  xml: z.string().max(DOMAIN_XML_CHARS_MAX),
  sharedDisks: z.array(name).max(256),
  sharedBySetting: z.array(name).optional(),
  host: name,
  epoch: amount,
  isSaved: z.boolean(),
  firmwareState: z.array(name).optional(),
  currentAt: amount.optional(),
  snapshots: z.string().optional(),
  isInstalled: z.literal(true).optional(),
  isDeleted: z.literal(true).optional(),
  renamedTo: z.string().optional(),
  unusedOverlays: z.array(z.object({ file: name, modifiedMs: z.number() })).optional(),
});

export function validateDomainSpec(vm: string, spec: DomainSpec): DomainSpec {
  const hint = 'Shorten its description or metadata, or name directories with --shared-disk.';
  return validate(domainSchema, spec, `the definition of "${vm}"`, hint);
}

/** Hosts keep a definition up to date as its VM runs. The history has only what somebody chose. */
function definitionEventOf(
  vm: string,
  before: Definition | null,
  after: Definition | null,
): EventNote | null {
  const change = (detail: string): EventNote => ({ kind: 'definition', vm, detail });
  if (after === null) return change('undefined');
  if (before === null)
    return after.spec.kind === 'libvirt'
      ? { kind: 'adoption', vm, host: after.spec.host }
      : change('defined');
  const removal = removalOf(after.spec);
  if (removal !== removalOf(before.spec)) return change(removal ?? 'defined again in libvirt');
  if (before.wantsProtection !== after.wantsProtection)
    return change(`protection ${after.wantsProtection ? 'on' : 'off'}`);
  if (!before.autostart !== !after.autostart)
    return change(`autostart ${after.autostart ? 'on' : 'off'}`);
  const argsOf = ({ spec }: Definition): string => JSON.stringify('args' in spec && spec.args);
  return argsOf(before) === argsOf(after) ? null : change("QEMU's arguments changed");
}

function removalOf(spec: StoredSpec): string | null {
  if (spec.kind !== 'libvirt' || !spec.isDeleted) return null;
  return spec.renamedTo === undefined ? 'deleted in libvirt' : `renamed to ${spec.renamedTo}`;
}

export const DEFINITION_DOCUMENT_KIND: DocumentKind<Definition> = {
  prefix: VM_DEFINITION_PREFIX,
  eventOf: definitionEventOf,
  schema: z.object({
    spec: z.union([specSchema, domainSchema]),
    images: z.object({ host: name, epoch: amount }).nullable(),
    disks: z.object({ revision: amount, areCurrent: z.boolean() }).optional(),
    autostart: z.boolean().optional(),
    wantsProtection: z.literal(true).optional(),
    unconfirmed: z.enum(['restored', 'recovered']).optional(),
    templates: z
      .array(z.object({ file: name, content: fileFingerprintSchema }))
      .max(TEMPLATES_MAX)
      .optional(),
    savedHistory: z
      .object({
        hasTpmState: z.boolean().optional(),
        images: z.array(z.string()).optional(),
        refusal: z.string().optional(),
      })
      .optional(),
  }),
  // Under PBFT several voters must submit the same VM definition. This function decides whether
  // another voter's definition matches ours. It may differ in two ways: its local disks are on that
  // voter's host, and it may be based on an older revision of the VM's disk history.
  isEquivalentDraft: (
    ownDefinition,
    { spec, images, disks, autostart, wantsProtection, unconfirmed, savedHistory },
    voter,
  ) =>
    JSON.stringify(savedHistory) === JSON.stringify(ownDefinition.savedHistory) &&
    wantsProtection === ownDefinition.wantsProtection &&
    unconfirmed === ownDefinition.unconfirmed &&
    (autostart ?? false) === (ownDefinition.autostart ?? false) &&
    JSON.stringify(spec) === JSON.stringify(ownDefinition.spec) &&
    (ownDefinition.images === null ? images === null : images?.host === voter) &&
    (disks?.areCurrent ?? false) === (ownDefinition.disks?.areCurrent ?? false) &&
    (disks?.revision ?? 0) <= (ownDefinition.disks?.revision ?? 0),
};

/**
 * Validates a VM's spec, and throws a `DwcpError` if it is invalid. Called when the VM is defined,
 * and again by the host that starts it. An undeclared disk in `sharedDirectories` becomes shared.
 */
export function validateVmSpec(
  submittedSpec: unknown,
  sharedDirectories: readonly string[] = [],
): VmSpec {
  const spec = validate(specSchema, submittedSpec, 'the definition', DEFINE_HELP_HINT);
  if (spec.kind === 'memory') return spec;
  for (const arg of withoutConfinement(spec.args)) checkArgumentPortable(arg);
  parseDefinedTaps(spec.args);
  const sharedDisks = [...spec.sharedDisks];
  for (const file of readCommandLine(spec.args).flatMap(writableFilesOf)) {
    if (!/^(?:\/|[\w+]+:)/.test(file)) {
      const hint = 'Name every disk by its full path.';
      throw new DwcpError(
        'ERR_DWCP_USAGE',
        `the disk ${file} has a relative path, which another host would not find`,
        { hint },
      );
    }
    const declaredDisks = [...sharedDisks, ...spec.localDisks];
    if (declaredDisks.includes(file) || declaredDisks.includes(filePathOfImageName(file))) continue;
    if (isDeclaredShared(filePathOfImageName(file), sharedDirectories)) {
      sharedDisks.push(filePathOfImageName(file));
      continue;
    }
    throw new DwcpError(
      'ERR_DWCP_LOCAL_DISK',
      `cannot tell whether a disk is shared or local: the VM writes to ${file}, which is not declared`,
      {
        hint: `Add ${shell`--shared-disk ${file}`} if every host sees that disk, and --local-disk otherwise.`,
      },
    );
  }
  return validate(specSchema, { ...spec, sharedDisks }, 'the definition', DEFINE_HELP_HINT);
}

/** The images that a VM with these arguments writes to. */
export function writableImagesOf(args: readonly string[]): readonly string[] {
  const options = readCommandLine(args);
  const backingFiles = findBackingFiles(options);
  return options.flatMap(writableFilesOf).filter((file) => !backingFiles.includes(file));
}

const factsBySpec = new WeakMap<StoredSpec, VmFacts>();

/** Throws a `DwcpError` for a damaged definition. */
export function vmFactsOfSpec(vm: string, spec: StoredSpec): VmFacts {
  const cachedFacts = factsBySpec.get(spec);
  const facts = cachedFacts?.name === vm ? cachedFacts : parseVmFacts(vm, spec);
  factsBySpec.set(spec, facts);
  return facts;
}

function parseVmFacts(vm: string, spec: StoredSpec): VmFacts {
  if (spec.kind === 'libvirt') return vmFactsFromXml(vm, spec.xml);
  if (spec.kind === 'memory') return { ...EMPTY_VM, name: vm, memoryBytes: spec.memoryBytes };
  const options = readCommandLine(spec.args);
  const lastSettingOf = (names: readonly string[], key: string): string | undefined =>
    options
      .filter((option) => names.includes(option.name))
      .flatMap(({ value }) => OptionSettings.read(value ?? '', key).get(key) ?? [])
      .at(-1);
  const machine = lastSettingOf(['machine', 'M'], 'type');
  return {
    ...EMPTY_VM,
    name: vm,
    memoryBytes: ramParts(spec.args, null).reduce((sum, { sizeBytes }) => sum + sizeBytes, 0),
    cpus: Number(lastSettingOf(['smp'], 'cpus')) || 1,
    machine: machine === undefined ? {} : { machine },
  };
}

/**
 * Throws `ERR_DWCP_LOCAL_DISK` unless the local disks are on `host` and the VM has not changed
 * hosts since it was defined.
 */
export function checkLocalDisksCurrent(
  vm: string,
  { images }: Definition,
  host: string,
  epoch: number,
): void {
  if (images === null || (images.host === host && epoch <= images.epoch)) return;
  const what =
    images.host === host
      ? `the local disks of "${vm}" on "${host}" may be out of date: the VM changed hosts after it was defined, so newer data may be on another host`
      : `the local disks of "${vm}" are on "${images.host}", not on "${host}"`;
  const hint = `Define the VM again on the host that has its current images: ${shell`dwcp vm define ${vm} ...`}`;
  throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, { hint });
}

function checkArgumentPortable(arg: string): void {
  try {
    checkPeerArguments([arg]);
  } catch (cause) {
    throw new DwcpError(
      'ERR_DWCP_USAGE',
      `the QEMU argument "${arg}" is not allowed in a definition`,
      {
        hint: 'dwcp starts and controls QEMU itself. Omit monitors, -daemonize and any option that makes QEMU run a program. For a network, write -netdev bridge,id=ID,br=BRIDGE.',
        cause,
      },
    );
  }
}

/** Matches a `filename` key at any depth, both in JSON and in QEMU's key=value notation. */
const FILENAME_PATTERN = /"filename"\s*:\s*"([^"]+)"|(?:^|[,.])filename=((?:[^,]|,,)+)/g;

function writableFilesOf(option: CommandOption): readonly string[] {
  const value = option.value ?? '';
  const drive = driveSettings(option);
  if (drive === null && option.name !== 'blockdev') return [];
  const settings = drive ?? OptionSettings.read(value, 'driver');
  const isReadOnly =
    settings.get('media') === 'cdrom' ||
    ['readonly', 'read-only'].some((key) => settings.isOn(key));
  if (isReadOnly) return [];
  const nestedFilenames = [...value.matchAll(FILENAME_PATTERN)].map(
    ([, json, plainFilename]) => json ?? plainFilename?.replaceAll(',,', ','),
  );
  return [drive?.get('file'), ...nestedFilenames].flatMap((file) => file || []);
}
