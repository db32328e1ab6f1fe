/** Performs the action `askAll`: one request to several hosts. */

import type { VmAction, VmRequest } from '../../protocols/vms/procedure.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';

type SendVmRequest = (host: string, request: VmRequest, done: Completion<unknown>) => void;

export function askAllHosts(
  action: VmAction & { type: 'askAll' },
  ask: SendVmRequest,
  done: Completion<void>,
): void {
  const { hosts, request, failsOnAnyError } = action;
  let outcome = succeeded<void>(undefined);
  let pendingCount = hosts.length;
  if (pendingCount === 0) return done(succeeded(undefined));
  for (const host of hosts) {
    const answered: Completion<unknown> = (answer) => {
      if (failsOnAnyError && !answer.ok) outcome = failed(prefixWithHost(host, answer.error));
      pendingCount -= 1;
      if (pendingCount === 0) done(outcome);
    };
    ask(host, request, answered);
  }
}

function prefixWithHost(host: string, { code, message, hint }: DwcpError): DwcpError {
  return new DwcpError(code, `on ${host}: ${message}`, hint === null ? {} : { hint });
}
