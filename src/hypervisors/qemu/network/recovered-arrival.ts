/**
 * Completes the network of a destination QEMU that an earlier agent started. The VM may have
 * arrived meanwhile, or may be held for hours, during which its traffic must not be drawn here.
 */
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import { ANNOUNCE_SELF_ARGUMENTS } from '../../../protocols/vmm/settings.ts';
import type { PendingCommands } from './pending-commands.ts';

export class RecoveredNetworkArrival {
  readonly #pendingCommands: PendingCommands;
  readonly #qemu: QemuProcess;

  constructor(pendingCommands: PendingCommands, qemu: QemuProcess) {
    this.#pendingCommands = pendingCommands;
    this.#qemu = qemu;
    if (this.#hasArrivalCommands) onceIncomingVmLoaded(qemu, () => this.#runArrivalCommands());
  }

  /** Asks QEMU, because its events are lost while no agent listens. */
  poll(): void {
    if (!this.#hasArrivalCommands) return;
    this.#qemu.execute('query-status', {}, (answer) => {
      if (answer.ok && (answer.value as { status?: unknown }).status !== 'inmigrate')
        this.#runArrivalCommands();
    });
  }

  get #hasArrivalCommands(): boolean {
    return this.#pendingCommands.inheritedArrivalKeysByPid.has(this.#qemu.reference.pid);
  }

  #runArrivalCommands(): void {
    const { pid, name } = this.#qemu.reference;
    const key = this.#pendingCommands.inheritedArrivalKeysByPid.get(pid);
    if (key === undefined) return;
    this.#pendingCommands.inheritedArrivalKeysByPid.delete(pid);
    this.#pendingCommands.runArrivalCommands(key).then(
      () => this.#qemu.execute('announce-self', ANNOUNCE_SELF_ARGUMENTS, () => {}),
      ({ message }: Error) => this.#pendingCommands.warn(`"${name}": ${message}`),
    );
  }
}

/**
 * Calls `onLoaded` when QEMU has loaded an incoming VM, which has stopped at its source by then.
 */
export function onceIncomingVmLoaded(qemu: QemuProcess, onLoaded: () => void): void {
  const unsubscribe = qemu.onEvent(({ name, data }) => {
    if (name !== 'RESUME' && !(name === 'MIGRATION' && data['status'] === 'completed')) return;
    unsubscribe();
    onLoaded();
  });
}
