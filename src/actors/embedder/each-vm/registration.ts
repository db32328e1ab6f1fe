/** One call of `node.eachVm`, whose options may come from plain JavaScript. */
import type { EachVmOptions } from '../../../api.ts';
import { integerInRange, keyword } from '../../../util/input/number.ts';
import { callable, record, validateInput } from '../../../util/input/validator.ts';
import { validateCallOptions } from '../call-options.ts';

export interface Registration extends EachVmOptions {
  readonly prepareTimeoutMs: number;
}

/** Below the 25 s for which a host that takes no reports of progress waits for a start. */
const DEFAULT_PREPARE_TIMEOUT_MS = 20_000;
/** Other hosts wait an hour for the handlers and the VM's process together. */
const PREPARE_TIMEOUT_VALIDATOR = integerInRange({ min: 1, max: 1_800_000 });
const OPTION_NAME_VALIDATOR = keyword(['prepare', 'run', 'prepareTimeoutMs', 'signal']);

export function validateEachVmOptions(options: EachVmOptions): Registration {
  // A misspelled `prepare` would otherwise let every VM in.
  for (const name of Object.keys(validateInput(record, 'the options of eachVm', options)))
    validateInput(OPTION_NAME_VALIDATOR, 'an option of eachVm', name);
  const { prepare, run, prepareTimeoutMs = DEFAULT_PREPARE_TIMEOUT_MS, signal } = options;
  if (prepare !== undefined) validateInput(callable, 'prepare', prepare);
  if (run !== undefined) validateInput(callable, 'run', run);
  return {
    prepare: prepare?.bind(options),
    run: run?.bind(options),
    prepareTimeoutMs: validateInput(
      PREPARE_TIMEOUT_VALIDATOR,
      'prepareTimeoutMs',
      prepareTimeoutMs,
    ),
    signal: validateCallOptions({ signal }).signal,
  };
}
