/** Validates the options of `startAgent`, which may come from plain JavaScript. */
import type { StartAgentOptions } from '../../api/agent.ts';
import { DwcpError } from '../../util/errors.ts';
import { accept, callable, type Form, list, record, shown } from '../../util/input/form.ts';
import { path } from '../../util/input/name.ts';
import { flag } from '../../util/input/number.ts';

const logger: Form<unknown> = {
  allowed: 'a pino logger',
  read: (value) => {
    const { info, warn, error } = Object(value);
    return [info, warn, error].every(callable.read) ? value : null;
  },
};

const FORMS: Readonly<Record<keyof StartAgentOptions, Form<unknown>>> = {
  config: path,
  actors: list,
  onStart: callable,
  manageProcess: flag,
  logger,
  onFatal: callable,
};

/** Refuses an unknown option too, because ignoring it could start the agent from the wrong file. */
export function acceptAgentOptions(said: unknown): StartAgentOptions {
  const forms = new Map(Object.entries(FORMS));
  const accepted: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(accept(record, 'the options of startAgent', said))) {
    const form = forms.get(name);
    if (form === undefined) {
      throw new DwcpError('ERR_DWCP_USAGE', `startAgent has no option ${shown(name)}`, {
        hint: `Its options are ${[...forms.keys()].join(', ')}. Other settings belong in the configuration file.`,
      });
    }
    if (value !== undefined) accepted[name] = accept(form, name, value);
  }
  return accepted;
}
