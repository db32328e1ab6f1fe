/**
 * The TypeScript interface to the native addon. Other modules import from here, and only
 * `native/addon.ts` loads the addon.
 */
export * from './native/aes-gcm.ts';
export * from './native/cache.ts';
export * from './native/codec.ts';
export * from './native/core.ts';
export * from './native/digests.ts';
export * from './native/disk.ts';
export * from './native/engine.ts';
export * from './native/memory.ts';
export * from './native/processes.ts';
export * from './native/qemu.ts';
export * from './native/rdma.ts';
export * from './native/relay.ts';
export * from './native/sockets.ts';
export * from './native/storage-calls.ts';
export * from './native/writes.ts';
