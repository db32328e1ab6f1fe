/** Errors that both sides of a migration share. */
import { DwcpError } from '../../util/errors.ts';

/** The other host sent something that the migration protocol does not allow. */
export function protocolViolation(what: string): DwcpError {
  return new DwcpError('ERR_DWCP_PROTOCOL', what, {
    hint: 'Check that both hosts run the same release of dwcp. If they do, report this as a bug.',
  });
}
