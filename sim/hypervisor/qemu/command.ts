/** A QMP command of the model. It returns its result, or throws a `refusal`. */
import type { QmpArguments } from '../../../src/ports/vmm/process.ts';
import { refusal } from '../disk/block-node.ts';

export type Command = (args: QmpArguments) => unknown;
export type Commands = Readonly<Record<string, Command>>;

/** The socket path in the `uri` argument of `migrate` and `migrate-incoming`. */
export function socketPathOf({ uri }: QmpArguments): string {
  if (typeof uri === 'string' && uri.startsWith('unix:')) return uri.slice('unix:'.length);
  throw refusal(`unknown migration protocol: ${String(uri)}`);
}
