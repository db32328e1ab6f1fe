/** What the agents use between two steps of the soak, and whether it grows in the second half. */
import { countFiles, growthOf, RESOURCES, usedBytes } from '../growth.ts';
import type { Verdict } from './verdict.ts';

const DATA_DIRECTORY = '/var/lib/dwcp';
/** Where an agent, its QEMUs or its hook can leave something behind. A reboot empties most of them. */
const RUN_DIRECTORIES = [
  ...['/run/dwcp-data', '/run/libvirt', '/run/systemd/transient', '/var/lib/libvirt/qemu'],
  ...['/dev/shm', '/tmp'],
];
/** The files of the VMs that happen to be on a host. */
const FILES_ALLOWANCE = 16;
const RUN_BYTES_ALLOWANCE = 40 * 2 ** 20;
/** Fewer would compare single samples, which differ by where the VMs are. */
const SAMPLES_MIN = 12;

export interface Reading {
  readonly name: string;
  readonly value: number;
  readonly allowance: number;
  /** False if a restart of the agent or its host resets the value. */
  readonly isDurable: boolean;
}

export interface Sample {
  readonly atSec: number;
  readonly host: string;
  readonly readings: readonly Reading[];
}

/** `file` gives the path at which this process finds a file of the agent's host. */
export function readUsage(pid: number, file: (path: string) => string): readonly Reading[] {
  const data = file(DATA_DIRECTORY);
  const inRun = (measure: (path: string) => number): number =>
    RUN_DIRECTORIES.reduce((sum, path) => sum + measure(file(path)), 0);
  return [
    ...RESOURCES.map(({ name, allowance, read }) => {
      const isDurable = name === 'disk';
      return {
        name: isDurable ? 'data bytes' : name,
        value: read(pid, data),
        allowance,
        isDurable,
      };
    }),
    { name: 'data files', value: countFiles(data), allowance: FILES_ALLOWANCE, isDurable: true },
    {
      name: 'run bytes',
      value: inRun(usedBytes),
      allowance: RUN_BYTES_ALLOWANCE,
      isDurable: false,
    },
    { name: 'run files', value: inRun(countFiles), allowance: FILES_ALLOWANCE, isDurable: false },
  ];
}

/**
 * Judges everything on the `spared` host, which was never restarted, and the data directory on the
 * others. Returns a line for each series that it looked at.
 */
export function judgeGrowth(
  samples: readonly Sample[],
  spared: string,
  verdict: Verdict,
): readonly string[] {
  // `growthOf` skips a quarter of its samples, which leaves the second half of the run.
  const fromSec = (samples.at(-1)?.atSec ?? 0) / 3;
  const series = new Map<string, Reading[]>();
  for (const { host, readings } of samples.filter(({ atSec }) => atSec >= fromSec)) {
    for (const reading of readings.filter(({ isDurable }) => isDurable || host === spared)) {
      const name = `${reading.name} on ${host}`;
      series.set(name, [...(series.get(name) ?? []), reading]);
    }
  }
  if (series.size === 0) verdict.leaveUnjudged('no growth', 'no samples');
  return [...series].map(([name, readings]) => {
    const values = readings.map(({ value }) => value);
    const range = `${name}: ${Math.min(...values)} to ${Math.max(...values)}`;
    if (values.length < SAMPLES_MIN) {
      verdict.leaveUnjudged('no growth', `${values.length} samples, and it takes ${SAMPLES_MIN}`);
      return range;
    }
    const [growth, allowance] = [growthOf(values), readings[0]?.allowance ?? 0];
    const line = `${range}, grew by ${growth} (allowed: ${allowance})`;
    if (growth > allowance) verdict.fail('no growth', line);
    return line;
  });
}
