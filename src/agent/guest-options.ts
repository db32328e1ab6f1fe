/** Validates the VM options that arrive through the admin service, before anything is started. */
import { z } from 'zod';
import type { GuestHandle, QemuBinary } from '../api.ts';
import type { memoryGuest } from '../hypervisors/memory/memory-guest.ts';
import type { qemuGuest } from '../hypervisors/qemu/driver/qemu-guest.ts';
import { DwcpError } from '../util/errors.ts';

const OPTIONS_BYTES_MAX = 64 * 1024;

const memoryOptionsSchema = z.strictObject({
  memoryBytes: z
    .number()
    .int()
    .min(2 ** 20)
    .multipleOf(4096),
  dirtyBytesPerSec: z.number().int().nonnegative().default(0),
  workingSetBytes: z.number().int().nonnegative().default(0),
  zeroShare: z.number().min(0).max(1).default(0.25),
});

const sharedDisksSchema = z.array(z.string()).max(256).default([]);
const qemuOptionsSchema = z.union([
  z.strictObject({ args: z.array(z.string()).max(512), sharedDisks: sharedDisksSchema }),
  z.strictObject({ qmpPath: z.string().startsWith('/'), sharedDisks: sharedDisksSchema }),
]);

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
    case 'memory': {
      const knownOptionsText = 'memoryBytes, dirtyBytesPerSec, workingSetBytes and zeroShare';
      return library.memoryGuest({
        ...validate(memoryOptionsSchema, options, knownOptionsText),
        name,
      });
    }
    case 'qemu': {
      const knownOptionsText = 'either args or qmpPath (an absolute path), and sharedDisks';
      return library.qemuGuest({
        qemu,
        ...validate(qemuOptionsSchema, options, knownOptionsText),
        name,
      });
    }
    default:
      throw new DwcpError('ERR_DWCP_USAGE', `VM "${name}" has the unknown kind "${kind}"`, {
        hint: 'Use the kind qemu (a QEMU VM) or memory (a test process that stands in for a VM).',
      });
  }
}

function validate<T>(schema: z.ZodType<T>, options: object, knownOptionsText: string): T {
  const result = schema.safeParse(options);
  if (result.success) return result.data;
  const issue = result.error.issues[0];
  throw new DwcpError(
    'ERR_DWCP_USAGE',
    `invalid VM option ${issue?.path.join('.')}: ${issue?.message}`,
    { hint: `The options are ${knownOptionsText}.` },
  );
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
