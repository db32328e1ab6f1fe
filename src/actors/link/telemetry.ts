import type { BulkLinkCounters, TcpInfo } from '../../ports/transport.ts';
import type { ActorRef, SpawnOptions } from '../host/system.ts';

/** What links and streams measure once a second. On `full` a sample is lost, which is harmless. */
export type TelemetrySample =
  | {
      readonly type: 'link';
      readonly peer: string;
      readonly atUs: number;
      /** Of the last ping on the control channel; null before the first answer. */
      readonly rttUs: number | null;
      readonly counters: BulkLinkCounters;
    }
  | {
      readonly type: 'stream';
      readonly peer: string;
      readonly atUs: number;
      readonly stream: string;
      readonly info: TcpInfo;
    };

/** Whatever can spawn: a host, at its root, or an actor's context. */
export interface Spawner {
  spawn<S, M>(options: SpawnOptions<S, M>): ActorRef<M>;
}
