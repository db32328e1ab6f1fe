/** One call of `node.eachVm`, whose options may come from plain JavaScript. */
import { z } from 'zod';
import type { EachVmOptions } from '../../../api.ts';
import { callable, integerInRange } from '../../../util/input/schemas.ts';
import { validateInput } from '../../../util/input/validate.ts';
import { CALL_OPTIONS } from '../call-options.ts';

export interface Registration extends EachVmOptions {
  readonly prepareTimeoutMs: number;
}

/** Strict, because a misspelled `prepare` would otherwise let every VM in. */
const optionsSchema = z.strictObject({
  prepare: callable.optional(),
  run: callable.optional(),
  // Other hosts wait an hour for the handlers and the VM's process together. The default is below
  // the 25 s for which a host that takes no reports of progress waits for a start.
  prepareTimeoutMs: integerInRange({ min: 1, max: 1_800_000 }).default(20_000),
  signal: CALL_OPTIONS.signal,
});

export function validateEachVmOptions(options: EachVmOptions): Registration {
  return {
    ...validateInput(optionsSchema, 'the options of eachVm', options),
    prepare: options.prepare?.bind(options),
    run: options.run?.bind(options),
  };
}
