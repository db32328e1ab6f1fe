/**
 * What hosts have answered when they were asked to admit a VM. An admission looks at files, networks
 * and libvirt, so a host with many VMs repeats only the oldest questions in each rehearsal.
 */

import type { AdmitAnswer } from '../procedure.ts';

interface Question {
  readonly vm: string;
  readonly host: string;
  /** Changes with the VM's definition and disks. */
  readonly version: string;
}

interface KeptAnswer extends Question {
  readonly answer: AdmitAnswer;
  isOutdated: boolean;
  isUsed: boolean;
}

export const REPEATED_QUESTIONS_MAX = 16;

export class AdmissionAnswers {
  /** The oldest comes first. */
  readonly #answerByKey = new Map<string, KeptAnswer>();

  /** Null if the host has to be asked. */
  find(question: Question): AdmitAnswer | null {
    const kept = this.#answerByKey.get(keyOf(question));
    if (kept?.version !== question.version || kept.isOutdated) return null;
    kept.isUsed = true;
    return kept.answer;
  }

  /** Whether the host has been asked about this version, and so has it in its copy of the log. */
  wasAsked(question: Question): boolean {
    return this.#answerByKey.get(keyOf(question))?.version === question.version;
  }

  add(question: Question, answer: AdmitAnswer): void {
    const key = keyOf(question);
    const before = this.#answerByKey.get(key);
    // A network or a mount that has come or gone probably concerns other VMs too.
    if (before?.version === question.version && before.answer.type !== answer.type)
      for (const kept of this.#answerByKey.values())
        kept.isOutdated ||= kept.host === question.host;
    this.#answerByKey.delete(key);
    this.#answerByKey.set(key, { ...question, answer, isOutdated: false, isUsed: true });
  }

  /** Call it between rehearsals. It forgets the answers that the last one did not need. */
  age(): void {
    let repeatedCount = 0;
    for (const [key, kept] of this.#answerByKey) {
      if (!kept.isUsed) this.#answerByKey.delete(key);
      else if (repeatedCount++ < REPEATED_QUESTIONS_MAX) kept.isOutdated = true;
      kept.isUsed = false;
    }
  }
}

function keyOf({ vm, host }: Question): string {
  return `${host} ${vm}`;
}
