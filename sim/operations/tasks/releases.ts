/** `dwcp vm release` of a plain QEMU VM, which operators then try to start as if it were off. */
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { bringUp } from './recovery.ts';

export function* release(op: Operator): Script {
  const qemus = op.site.vms.filter(({ spec, domain }) => spec.kind === 'qemu' && !domain);
  const vm = op.pick(qemus)?.name;
  const host = vm === undefined ? undefined : op.hostOf(vm);
  if (vm === undefined || host === undefined) return;
  // The VM may migrate, stop or start again before the command comes.
  if (op.chance(30)) yield* op.sleep(0, 5);
  const command = { type: 'release', vm } as const;
  if (op.chance(25)) op.begin(host, command, () => {});
  yield* op.run(host, command);
  if (op.chance(50)) yield* op.sleep(0, 5);
  yield* bringUp(op, vm);
  if (!op.chance(25)) return;
  yield* op.run(host, command);
  yield* bringUp(op, vm);
}
