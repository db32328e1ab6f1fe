/** The methods by which the simulator's own copies of the driver reach the QEMU model. They go with those copies. */
import type { QmpEvent } from '../../src/ports/qemu/process.ts';
import { PAGE_BYTES } from './memory.ts';
import { SimQemu } from './qemu/qemu.ts';
import type { MigrationStatus } from './qemu/states.ts';

export type QemuEvent =
  | { readonly name: 'MIGRATION_PASS'; readonly pass: number }
  | { readonly name: 'STOP' | 'RESUME' }
  | { readonly name: 'MIGRATION'; readonly status: MigrationStatus };

export class QemuProcess extends SimQemu {
  #listener: (event: QemuEvent) => void = () => {};

  get incomingPath(): string {
    return `${this.reference.socketPath}-incoming`;
  }

  get status(): MigrationStatus | 'none' {
    return (this.sending ?? this.receiving)?.status ?? 'none';
  }

  get sentPages(): number {
    return this.#count('normal') + this.#count('duplicate');
  }

  get remainingPages(): number {
    return this.#count('remaining') / PAGE_BYTES;
  }

  set downtimeLimitUs(limitUs: number) {
    this.run('migrate-set-parameters', { 'downtime-limit': limitUs / 1_000 });
  }

  set onSaidAll(listener: () => void) {
    this.onWritten = listener;
  }

  onEvent(listener: (event: QemuEvent) => void): void {
    this.#listener = listener;
  }

  ask(command: () => void): void {
    this.whenThawed(command);
  }

  stop(): void {
    this.run('stop');
  }

  cont(): void {
    this.run('cont');
  }

  migrate(path: string): void {
    this.#prepare();
    this.run('migrate', { uri: `unix:${path}` });
  }

  sendDevices(): void {
    this.run('migrate-continue', { state: 'pre-switchover' });
  }

  cancel(): void {
    this.run('migrate_cancel');
    this.sending?.finishCancel();
  }

  listen(): void {
    this.enter('inmigrate');
    this.#prepare();
    const exits = this.ram === null || this.simHost.world.buggify('a twin ends with its stream');
    this.run('migrate-incoming', { uri: `unix:${this.incomingPath}`, 'exit-on-error': exits });
  }

  override emit(name: string, data: QmpEvent['data'] = {}): void {
    super.emit(name, data);
    this.#listener({ name, ...data } as QemuEvent);
  }

  override forgetAgent(): void {
    super.forgetAgent();
    this.#listener = () => {};
  }

  #prepare(): void {
    const direct = this.ram === null ? [] : ['x-ignore-shared', 'pause-before-switchover'];
    const names = ['events', 'return-path', ...direct];
    this.run('migrate-set-capabilities', {
      capabilities: names.map((capability) => ({ capability, state: true })),
    });
  }

  #count(name: string): number {
    return (this.sending?.info() as { ram?: Record<string, number> })?.ram?.[name] ?? 0;
  }
}
