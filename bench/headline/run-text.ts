/** Describes each run while the benchmark goes on. */
import { formatBytes } from '../../src/util/units.ts';
import { FIGURES, type FigureName } from './figures.ts';
import type { HostLoad } from './host-meter.ts';
import type { RoundEvent } from './rounds.ts';
import type { Run } from './stage.ts';

const LINES: readonly (readonly FigureName[])[] = [
  ['time', 'downtime', 'bytes', 'processor time', 'work lost', 'throttled'],
  ['time until the first pages arrive', 'time until the guests run'],
  [
    'read from storage by the source',
    'read from storage by the destination',
    'copied from other VMs',
  ],
];
const THREADS_SHOWN = 4;

export function describeEvent(name: string, rounds: number, event: RoundEvent): string[] {
  const who = event.key === 'dwcp' ? 'dwcp' : `virsh, ${event.name}`;
  const [first, ...more] = 'run' in event ? describeRun(event.run) : [event.error];
  const head = `${name}, round ${event.round} of ${rounds}: ${who}: ${first}`;
  return [head, ...more.map((line) => `    ${line}`)];
}

function describeRun(run: Run): string[] {
  const describe = (name: FigureName): string[] => {
    const value = FIGURES[name].of(run);
    if (!value) return [];
    const isSize = FIGURES[name].unit === 'bytes';
    return [`${name} ${isSize ? formatBytes(value) : `${Math.round(value)} ms`}`];
  };
  return [
    ...LINES.map((names) => names.flatMap(describe).join(', ')).filter(Boolean),
    `source: ${describeLoad(run.source)}`,
    ...run.destinations.map((load) => `destination: ${describeLoad(load)}`),
  ];
}

function describeLoad({ cpuMs, threads }: HostLoad): string {
  const busiest = threads
    .slice(0, THREADS_SHOWN)
    .map((thread) => `${thread.name} ${Math.round(thread.cpuMs)}`);
  return `${Math.round(cpuMs)} processor ms (${busiest.join(', ')})`;
}
