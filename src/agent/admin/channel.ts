/** How a command's calls reach an agent: by gRPC, or through the local socket of its own host. */
import type { MethodName } from './methods.ts';

/** gRPC's default of 4 MiB is too small, because lists grow with the cluster. */
export const RESPONSE_BYTES_MAX: number = 256 * 2 ** 20;

export interface AdminCall {
  readonly method: MethodName;
  /** Exactly one, unless the method takes a stream. */
  readonly requests: readonly Buffer[];
  readonly onResponse: (message: Buffer) => void;
  readonly timeoutMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface AdminChannel {
  /** Resolves after the last response. An agent's error is rethrown as the same `DwcpError`. */
  call(call: AdminCall): Promise<void>;
  close(): void;
}

/** Opens the channel at its first call, so that a command that makes none does not load its code. */
export function lazyChannel(open: () => Promise<AdminChannel>): AdminChannel {
  let opening: Promise<AdminChannel> | null = null;
  return {
    async call(call) {
      opening ??= open();
      await (await opening).call(call);
    },
    close: () => void opening?.then((channel) => channel.close()).catch(() => {}),
  };
}
