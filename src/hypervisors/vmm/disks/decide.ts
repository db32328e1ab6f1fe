/**
 * Runs the pure disk rules on storage that may hang. A rule asks about files as if the answers were
 * there. When one is not, the rule is given up, the host is asked, and the rule runs again.
 */
import {
  DEVICE_IDENTITY_PREFIX,
  type ImageFileQueries,
  type ImageFileQuestions,
  type ImageFiles,
  type ImageStore,
  type ReadOnlyImageStore,
} from '../../../ports/vmm/disk-images.ts';
import { filePathOfImageName } from '../../../protocols/vmm/disks/image-names.ts';
import { type Completion, DwcpError, type Outcome, succeeded } from '../../../util/errors.ts';
import { attempt, call, type Steps } from '../../../util/steps.ts';
import { forAllDisks } from './fan-out.ts';

/** It must change nothing, because it may run many times. */
export type Decision<T> = (view: ReadOnlyImageStore) => T;

type Question = (done: Completion<unknown>) => void;

const NOT_ANSWERED_YET = new DwcpError('ERR_DWCP_INTERNAL', 'the storage has not been asked yet');

/** The last run is in the turn in which this returns, so the records that it read are still current. */
export function decide<T>({ files, records }: ImageStore, decision: Decision<T>): Steps<T> {
  return decideOnFiles(files, (queries) =>
    decision({ files: queries, records: records.seenThrough(queries) }),
  );
}

/** Asks each question once. Those that one run leaves open are asked together. */
export function* decideOnFiles<T>(
  files: ImageFiles,
  decision: (queries: ImageFileQueries) => T,
): Steps<T> {
  const answers = new Map<string, Outcome<unknown>>();
  const unanswered = new Map<string, Question>();
  const queries = queriesOf(files.ask, (key, question) => {
    const answer = answers.get(key);
    if (answer?.ok) return answer.value;
    if (answer === undefined) unanswered.set(key, question);
    throw answer?.error ?? NOT_ANSWERED_YET;
  });
  const ask = ([key, question]: [string, Question], done: Completion<void>): void =>
    question((answer) => {
      answers.set(key, answer);
      done(succeeded(undefined));
    });
  for (;;) {
    const outcome = attempt(() => decision(queries));
    // Even a result counts for nothing if the rule caught the error of an open question.
    if (unanswered.size > 0) yield* call<void>((done) => forAllDisks([...unanswered], ask, done));
    else if (outcome.ok) return outcome.value;
    else throw outcome.error;
    unanswered.clear();
  }
}

function queriesOf(
  questions: ImageFileQuestions,
  answerTo: (key: string, question: Question) => unknown,
): ImageFileQueries {
  const entries = Object.entries(questions as Record<string, (...args: unknown[]) => void>).map(
    ([name, ask]) => [
      name,
      (...args: unknown[]) =>
        answerTo(JSON.stringify([name, ...args]), (done) => ask(...args, done)),
    ],
  );
  const queries: Omit<ImageFileQueries, 'isDevice'> = Object.fromEntries(entries);
  const isDevice = (file: string): boolean =>
    queries.identityOf(filePathOfImageName(file))?.startsWith(DEVICE_IDENTITY_PREFIX) ?? false;
  return { ...queries, isDevice };
}
