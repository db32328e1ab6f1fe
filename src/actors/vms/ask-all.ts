/** Performs the action `askAll`: one request to several hosts. */

import type { VmAction, VmRequest } from '../../protocols/vms/procedure.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';

type Ask = (
  host: string,
  request: VmRequest,
  done: Completion<unknown>,
  timeoutMs?: number,
) => void;

export function askAll(
  action: VmAction & { type: 'askAll' },
  ask: Ask,
  done: Completion<void>,
): void {
  const { hosts, request, isStrict, failsWith, timeoutMs } = action;
  let outcome = succeeded<void>(undefined);
  let left = hosts.length;
  if (left === 0) return done(succeeded(undefined));
  for (const host of hosts) {
    const answered: Completion<unknown> = (answer) => {
      if (!answer.ok && answer.error.code === failsWith) outcome = answer;
      if (isStrict && !answer.ok) outcome = failed(onHost(host, answer.error));
      left -= 1;
      if (left === 0) done(outcome);
    };
    ask(host, request, answered, timeoutMs);
  }
}

function onHost(host: string, { code, message, hint }: DwcpError): DwcpError {
  return new DwcpError(code, `on ${host}: ${message}`, hint === null ? {} : { hint });
}
