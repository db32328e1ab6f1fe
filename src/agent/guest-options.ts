/** Validates the VM options that arrive through the admin service, before anything is started. */

import { z } from 'zod';
import { writableImagesOf } from '../actors/definitions/definition.ts';
import type { GuestHandle, QemuBinary } from '../api.ts';
import type { memoryGuest } from '../hypervisors/memory/handle.ts';
import { commandLine } from '../hypervisors/process/find.ts';
import type { qemuGuest } from '../hypervisors/qemu/driver/handle.ts';
import { filePathOfImageName } from '../protocols/vmm/disks/image-names.ts';
import { isDeclaredShared } from '../protocols/volumes/declared.ts';
import { DwcpError } from '../util/errors.ts';
import { validateInput } from '../util/input/validate.ts';

const OPTIONS_BYTES_MAX = 64 * 1024;
const WHAT = 'the options of the VM';

const memoryOptionsSchema = z.strictObject({
  memoryBytes: z
    .int('a multiple of 4096 from 1MiB')
    .min(2 ** 20)
    .multipleOf(4096),
  dirtyBytesPerSec: z.int().nonnegative().default(0),
  workingSetBytes: z.int().nonnegative().default(0),
  zeroShare: z.number().min(0).max(1).default(0.25),
});

const sharedDisks = z.array(z.string()).max(256).default([]);
const newQemuSchema = z.strictObject({ args: z.array(z.string()).max(512), sharedDisks });
const runningQemuSchema = z.strictObject({
  qmpPath: z.string('an absolute path').startsWith('/'),
  sharedDisks,
});

export interface GuestFactories {
  readonly library: {
    readonly memoryGuest: typeof memoryGuest;
    readonly qemuGuest: typeof qemuGuest;
  };
  readonly qemu: QemuBinary;
}

export function makeGuest(
  { library, qemu }: GuestFactories,
  kind: string,
  name: string,
  optionsJson: string,
): GuestHandle {
  const options = parseOptions(optionsJson);
  switch (kind) {
    case 'memory':
      return library.memoryGuest({ ...validateInput(memoryOptionsSchema, WHAT, options), name });
    case 'qemu': {
      const accepted =
        'qmpPath' in options
          ? validateInput(runningQemuSchema, WHAT, options)
          : validateInput(newQemuSchema, WHAT, options);
      return library.qemuGuest({ qemu, ...accepted, name });
    }
    default:
      throw new DwcpError('ERR_DWCP_USAGE', `VM "${name}" has the unknown kind "${kind}"`, {
        hint: 'Use the kind qemu (a QEMU VM) or memory (a test process that stands in for a VM).',
      });
  }
}

/** The QEMU's writable images in these directories join the shared disks of its options. */
export async function withSharedDirectories(
  make: (optionsJson: string) => GuestHandle,
  optionsJson: string,
  directories: readonly string[],
): Promise<GuestHandle> {
  const handle = make(optionsJson);
  const qemu = directories.length === 0 ? undefined : await handle.describeQemu?.();
  if (qemu === undefined) return handle;
  const args = 'args' in qemu ? qemu.args : qemu.pid === null ? [] : commandLine(qemu.pid);
  const files = writableImagesOf(args).map(filePathOfImageName);
  const added = files.filter((file) => isDeclaredShared(file, directories));
  const sharedDisks = [...new Set([...qemu.sharedDisks, ...added])];
  return make(JSON.stringify({ ...parseOptions(optionsJson), sharedDisks }));
}

function parseOptions(json: string): object {
  if (json.length > OPTIONS_BYTES_MAX) {
    throw new DwcpError(
      'ERR_DWCP_LIMIT',
      `the VM options are too long: ${json.length} characters`,
      {
        hint: `Shorten them to at most ${OPTIONS_BYTES_MAX} characters.`,
      },
    );
  }
  const hint = 'Send options such as {"qmpPath":"/run/vm1.qmp"}.';
  let options: unknown;
  try {
    options = JSON.parse(json);
  } catch (cause) {
    throw new DwcpError('ERR_DWCP_USAGE', 'the VM options are not JSON', { cause, hint });
  }
  if (typeof options !== 'object' || options === null || Array.isArray(options)) {
    throw new DwcpError('ERR_DWCP_USAGE', 'the VM options must be a JSON object', { hint });
  }
  return options;
}
