/** What `dwcp bench report --json` prints, and what `--compare` and `--from` read. */

import { z } from 'zod';
import { DwcpError } from '../../src/util/errors.ts';
import { readJson } from '../../src/util/input/json.ts';
import type { BenchResult, MachineFacts } from '../document.ts';

export interface Report {
  readonly name: 'report';
  readonly commit: string;
  readonly machine: MachineFacts;
  readonly quick: boolean;
  readonly sections: readonly Section[];
}

/** One benchmark's part of a report. */
export interface Section {
  readonly bench: string;
  readonly wallMs: number;
  readonly results: readonly BenchResult[];
  /** The reason why there are no results, or null if the benchmark finished. */
  readonly error: string | null;
}

const text = z.string();
/** JSON writes null for a figure that is not finite. */
const figure = z.union([z.number(), z.null().transform(() => Number.NaN)]);
const samplesSchema = z.object({ samples: z.array(figure), median: figure });
const result = z.object({
  case: text,
  unit: text,
  higherIsBetter: z.boolean(),
  ours: samplesSchema.extend({ min: figure, max: figure }),
  peers: z.array(samplesSchema.extend({ name: text, ratio: samplesSchema })),
  targets: z.array(z.object({ what: text, target: figure, measured: figure, met: z.boolean() })),
  floor: z.object({ name: text, value: figure }).nullable(),
});
const results = z.array(result);
const section = z.object({
  bench: text,
  wallMs: figure,
  results,
  error: text.nullable(),
});
const report = z.object({
  name: z.literal('report'),
  commit: text,
  machine: z.object({
    cpu: text,
    cores: figure,
    kernel: text,
    caches: text.optional(),
    node: text.optional(),
  }),
  quick: z.boolean(),
  sections: z.array(section),
});
const outputSchema = z.union([
  z.object({ results }),
  z.object({ error: z.object({ code: text, message: text, hint: text.nullable() }) }),
]);

/**
 * Throws `ERR_DWCP_USAGE` if the text is not a report. `where` is the file name for the message.
 */
export function parseReport(json: string, where: string): Report {
  const parsed = report.safeParse(readJson(json));
  if (parsed.success) return parsed.data;
  throw new DwcpError('ERR_DWCP_USAGE', `${where} is no report`, {
    hint: 'Write one with: dwcp bench report --json > FILE',
  });
}

/** Reads what `dwcp bench NAME --json` printed; null when that is neither results nor an error. */
export function parseOutput(json: string): Pick<Section, 'results' | 'error'> | null {
  const { data } = outputSchema.safeParse(readJson(json));
  if (data === undefined) return null;
  if ('results' in data) return { results: data.results, error: null };
  const { code, message, hint } = data.error;
  return { results: [], error: `${code}: ${message}${hint === null ? '' : `. ${hint}`}` };
}
