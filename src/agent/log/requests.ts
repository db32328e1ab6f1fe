/** Logs what operators ask of a VM, and why a request was refused. */
import type { Logger } from 'pino';
import { DwcpError } from '../../util/errors.ts';

type VmRequestFields = Partial<Record<'vm' | 'guest' | 'name' | 'specJson', string>>;

export interface RequestLog {
  succeeded(operator: string): void;
  failed(error: unknown): void;
}

/** Null for a request that is not logged. */
export function requestLog(
  logger: Logger | undefined,
  methodAction: string | undefined,
  request: VmRequestFields,
): RequestLog | null {
  const action = request.specJson === 'null' ? 'undefined' : methodAction;
  if (logger === undefined || action === undefined) return null;
  const vm = request.vm ?? request.guest ?? request.name;
  return {
    succeeded: (operator) => logger.info({ vm, operator }, `was ${action}`),
    failed: (err) => {
      logger[err instanceof DwcpError ? 'warn' : 'error']({ vm, err }, `could not be ${action}`);
    },
  };
}
