/** Logs what operators ask of a VM, and why a request was refused. */
import type { Logger } from 'pino';
import { DwcpError } from '../../util/errors.ts';
import type { MethodName } from '../admin/methods.ts';

/** The admin methods that change a VM, each with the end of "the VM was ...". */
const ACTION_VERBS_BY_METHOD: Readonly<Record<string, string>> = {
  adoptDomain: 'adopted',
  startGuest: 'taken into the cluster',
  releaseGuest: 'released',
  defineVm: 'defined',
  defineAutostartVm: 'defined with autostart',
  startVm: 'started',
  stopVm: 'stopped',
  claim: 'claimed',
  resumeDifferentVm: 'resumed despite its difference',
  discardKeptCopy: 'rid of its frozen copy',
  migrate: 'migrated',
  migrateHeld: 'migrated',
} satisfies Partial<Record<MethodName, string>>;

type VmRequestFields = Partial<Record<'vm' | 'guest' | 'name' | 'specJson', string>>;

export interface RequestLog {
  succeeded(operator: string): void;
  failed(error: unknown): void;
}

/** Null for a request that is not logged. */
export function requestLog(
  logger: Logger | undefined,
  method: string,
  request: VmRequestFields,
): RequestLog | null {
  const action = request.specJson === 'null' ? 'undefined' : ACTION_VERBS_BY_METHOD[method];
  if (logger === undefined || action === undefined) return null;
  const vm = request.vm ?? request.guest ?? request.name;
  return {
    succeeded: (operator) => logger.info({ vm, operator }, `was ${action}`),
    failed: (err) => {
      logger[err instanceof DwcpError ? 'warn' : 'error']({ vm, err }, `could not be ${action}`);
    },
  };
}
