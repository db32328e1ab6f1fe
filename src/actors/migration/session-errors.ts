/** Errors that the actors which run a migration raise themselves, outside its state machines. */
import { DwcpError } from '../../util/errors.ts';

export function notReattachable(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_UNSUPPORTED',
    'the destination cannot continue the interrupted migration of this VM',
    {
      hint: 'Start the migration again.',
    },
  );
}

export function returnPathStalled(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_LIMIT',
    "the source stopped acknowledging QEMU's return-path messages (the replies of the destination QEMU)",
    { hint: 'Check the link between the hosts, and start the migration again.' },
  );
}

export function replacementLost(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_LIMIT',
    'the migration cannot continue: the destination agent was overloaded and missed that its QEMU was replaced by a new process',
    { hint: 'Start the migration again.' },
  );
}

export function returnPathGap(vm: string, to: string): DwcpError {
  const what = `replies of the destination QEMU were lost: return-path bytes from ${to} are missing in the migration of "${vm}"`;
  return new DwcpError('ERR_DWCP_PROTOCOL', what, { hint: 'Start the migration again.' });
}

export function linkDown(to: string): DwcpError {
  return new DwcpError('ERR_DWCP_CLOSED', `the link to ${to} is down`, {
    hint: 'The link reconnects automatically. If it stays down, check the network and the agent on that host.',
  });
}

export function sourceGone(vm: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_FAILED', `the process of "${vm}" is gone`, {
    hint: 'The VM memory on the source host is lost. Check whether the VM runs at the destination; if not, start it again.',
  });
}

export function postcopyInterrupted(from: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_CLOSED',
    `the agent of ${from} restarted in the middle of post-copy`,
    { hint: 'Keep both hosts up, and check the VM with: dwcp status' },
  );
}

export function fixedProfile(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_UNSUPPORTED',
    'profile v1 cannot add streams or change its encoding',
    { hint: 'That profile is only a benchmark baseline. Migrate without --profile v1.' },
  );
}
