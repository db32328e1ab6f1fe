/** Runs a checker on an external history file, with one JSON operation or interval per line. */
import { DwcpError, outcomeOf } from '../src/util/errors.ts';
import { invalidValueError } from '../src/util/input/invalid.ts';
import { checkLinearizability, validateOperation } from './checkers/linearizability.ts';
import { type Model, models } from './checkers/models.ts';
import type { Operation } from './checkers/operation.ts';
import { checkOwnership, type RunInterval, validateInterval } from './checkers/ownership.ts';

export interface HistoryVerdict {
  readonly checker: string;
  readonly ok: boolean;
  readonly verdict: string;
  readonly operations: number;
  readonly witness: unknown;
}

interface HistoryChecker {
  readonly fields: readonly string[];
  /** Throws for a row that has the fields, but that `check` would misread. */
  validate(row: object): void;
  check(rows: readonly object[], maxMs: number): { verdict: string; witness?: unknown };
}

const ownership: HistoryChecker = {
  fields: ['vm', 'instance', 'host', 'epoch', 'fromUs', 'toUs'],
  validate: (row) => validateInterval(row as RunInterval),
  check: (rows) => checkOwnership(rows as RunInterval[]),
};

export const historyCheckers: ReadonlyMap<string, HistoryChecker> = new Map([
  ['register', linearizability(models.register, 'read', ['write'])],
  ['cas-register', linearizability(models.casRegister, 'read', ['write', 'cas'])],
  ['kv', linearizability(models.kv, 'get', ['put', 'append', 'delete', 'cas'])],
  ['ownership', ownership],
]);

export function checkHistory(
  name: string,
  text: string,
  options: { readonly file: string; readonly maxMs: number },
): HistoryVerdict {
  const checker = historyCheckers.get(name);
  if (checker === undefined) {
    throw new DwcpError('ERR_DWCP_USAGE', `no checker "${name}"`, {
      hint: `There are: ${[...historyCheckers.keys()].join(', ')}.`,
    });
  }
  const rows = text
    .split('\n')
    .map((line, index) => ({ line, where: `${options.file}:${index + 1}` }))
    .filter(({ line }) => line.trim() !== '')
    .map(({ line, where }) => parseRow(line, where, checker));
  if (rows.length === 0)
    throw malformedError(`${options.file} is empty, so it proves nothing`, checker);
  const { verdict, witness } = checker.check(rows, options.maxMs);
  const ok = verdict === 'linearizable' || verdict === 'ok';
  return { checker: name, ok, verdict, operations: rows.length, witness: witness ?? null };
}

function linearizability<S, I, O>(
  model: Model<S, I, O>,
  read: string,
  writes: readonly string[],
): HistoryChecker {
  const ops = [read, ...writes];
  return {
    fields: ['client', 'callUs', 'returnUs', 'input'],
    validate(row) {
      const { input, output, returnUs } = row as Operation;
      validateOperation(row as Operation);
      const { op, key } = Object(input);
      if (!ops.includes(op)) throw invalidValueError('input.op', op, `one of: ${ops.join(', ')}`);
      if (model.partition !== undefined && key === undefined)
        throw invalidValueError('input.key', key, 'the key of the operation');
      // The models accept any answer in place of a missing one.
      if ((op === read || op === 'cas') && returnUs !== null && output === undefined)
        throw invalidValueError('output', output, 'the answer, or null for a read of nothing');
    },
    check: (rows, maxMs) => checkLinearizability(model, rows as Operation<I, O>[], { maxMs }),
  };
}

function parseRow(line: string, where: string, checker: HistoryChecker): object {
  let row: object;
  try {
    row = Object(JSON.parse(line));
  } catch {
    throw malformedError(`${where}: this line is not JSON`, checker);
  }
  const missing = checker.fields.filter((field) => !Object.hasOwn(row, field));
  if (missing.length > 0)
    throw malformedError(`${where}: no ${missing.join(', ')} in this line`, checker);
  const validated = outcomeOf(() => checker.validate(row));
  if (validated.ok) return row;
  const { message, hint } = validated.error;
  throw new DwcpError('ERR_DWCP_PROTOCOL', `${where}: ${message}`, hint === null ? {} : { hint });
}

function malformedError(what: string, { fields }: HistoryChecker): DwcpError {
  return new DwcpError('ERR_DWCP_PROTOCOL', what, {
    hint: `Each line is a JSON object with ${fields.join(', ')}.`,
  });
}
