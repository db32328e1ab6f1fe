/** Errors that the actors which run a migration raise themselves, outside its state machines. */
import { DwcpError } from '../../util/errors.ts';

export function notReattachableError(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_UNSUPPORTED',
    'the destination cannot continue the interrupted migration of this VM',
    {
      hint: 'Start the migration again.',
    },
  );
}

export function returnPathStalledError(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_LIMIT',
    'the migration failed: the source host stopped acknowledging the replies that the destination QEMU sends to it, and too many have piled up',
    { hint: 'Check the link between the hosts, and start the migration again.' },
  );
}

export function missedQemuStartError(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_LIMIT',
    'the migration cannot continue: the destination agent was overloaded and missed that a new QEMU process had started',
    { hint: 'Start the migration again.' },
  );
}

export function returnPathGapError(vm: string, to: string): DwcpError {
  const what = `the migration of "${vm}" failed: some replies of the destination QEMU on ${to} were lost on their way to the source host`;
  return new DwcpError('ERR_DWCP_PROTOCOL', what, { hint: 'Start the migration again.' });
}

export function sourceGoneError(vm: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_GUEST_FAILED',
    `the process of "${vm}" is gone: the VM exited or was killed on the source host during its migration`,
    {
      hint: 'The VM memory on the source host is lost. Check whether the VM runs at the destination; if not, start it again.',
    },
  );
}

export function postcopyInterruptedError(from: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_CLOSED',
    `the dwcp agent on the source host ${from} restarted in the middle of post-copy, before all memory of the VM had reached the destination`,
    { hint: 'Keep both hosts up, and check the VM with: dwcp status' },
  );
}

export function profileV1SpeedUpError(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_UNSUPPORTED',
    'profile v1 cannot add streams (parallel connections) or change the compression to speed up a migration: --profile v1 always uses one stream and zstd level 3',
    { hint: 'That profile is only a benchmark baseline. Migrate without --profile v1.' },
  );
}
