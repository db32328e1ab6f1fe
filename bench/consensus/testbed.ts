/** What the loads of the consensus benchmarks run on, at which sizes, and how they take turns. */
import type { Child } from '../child.ts';
import { type Contender, formatFigure, type Runs, runInTurns, type Turns } from '../harness.ts';
import type { EtcdGroup } from '../peers/etcd.ts';
import type { Group } from './group.ts';
import type { LoadFigures } from './kv/load.ts';
import type { LoadClient } from './kv/load-end.ts';

export interface Testbed {
  readonly group: Group;
  readonly etcd: EtcdGroup | null;
  readonly client: Child<LoadClient>;
}

export interface Scale extends Turns {
  /** How often the leader is killed, and how often it hands over. */
  readonly elections: number;
  readonly valueBytes: readonly number[];
  readonly inflight: readonly number[];
  /** The length of one load. */
  readonly seconds: number;
}

export function runLoads<Run extends LoadFigures>(
  what: string,
  contenders: readonly Contender<Run>[],
  turns: Turns,
): Promise<readonly Runs<Run>[]> {
  const describe = ({ p50Us, p99Us, perSecond }: LoadFigures): string =>
    `p50 ${formatFigure(p50Us)} us, p99 ${formatFigure(p99Us)} us, ${formatFigure(perSecond)}/s`;
  return runInTurns(what, contenders, turns, describe);
}
