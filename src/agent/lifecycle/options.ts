/** Validates the options of `startAgent`, which may come from plain JavaScript. */
import type { StartAgentOptions } from '../../api/agent.ts';
import { DwcpError } from '../../util/errors.ts';
import { path } from '../../util/input/name.ts';
import { flag } from '../../util/input/number.ts';
import {
  callable,
  formatValue,
  list,
  record,
  type Validator,
  validateInput,
} from '../../util/input/validator.ts';

const loggerValidator: Validator<unknown> = {
  allowed: 'a pino logger',
  read: (value) => {
    const { info, warn, error } = Object(value);
    return [info, warn, error].every(callable.read) ? value : null;
  },
};

const OPTION_VALIDATORS: Readonly<Record<keyof StartAgentOptions, Validator<unknown>>> = {
  config: path,
  actors: list,
  onStart: callable,
  manageProcess: flag,
  logger: loggerValidator,
  onFatal: callable,
};

/** Refuses an unknown option too, because ignoring it could start the agent from the wrong file. */
export function validateAgentOptions(rawOptions: unknown): StartAgentOptions {
  const validators = new Map(Object.entries(OPTION_VALIDATORS));
  const accepted: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(
    validateInput(record, 'the options of startAgent', rawOptions),
  )) {
    const validator = validators.get(name);
    if (validator === undefined) {
      throw new DwcpError('ERR_DWCP_USAGE', `startAgent has no option ${formatValue(name)}`, {
        hint: `Its options are ${[...validators.keys()].join(', ')}. Other settings belong in the configuration file.`,
      });
    }
    if (value !== undefined) accepted[name] = validateInput(validator, name, value);
  }
  return accepted;
}
