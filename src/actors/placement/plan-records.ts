/** Plans as records of this host: an agent that restarts goes on with its plans, and still knows how the others ended. */
import type { Plan } from '../../ports/placement.ts';
import type { Storage, StoredRecord } from '../../ports/storage.ts';
import type { Completion } from '../../util/errors.ts';
import { readJson } from '../../util/input/json.ts';
import { planSchema } from './schemas.ts';

const PREFIX = 'plans/';
/** A VM has a refusal for each host, and a record must stay small. */
const REFUSALS_KEPT = 4;

export class PlanRecords {
  readonly #storage: Storage;
  readonly #saved = new Map<string, Plan>();

  constructor(storage: Storage) {
    this.#storage = storage;
  }

  put(plan: Plan, done: Completion<void>): void {
    this.#saved.set(plan.id, plan);
    const stays = plan.stays.map((stay) => {
      return { ...stay, refusals: stay.refusals.slice(0, REFUSALS_KEPT) };
    });
    const value = new TextEncoder().encode(JSON.stringify({ ...plan, stays }));
    this.#storage.put(`${PREFIX}${plan.id}`, value, (outcome) => {
      // A copy differs from every plan, so that the next `save` writes again.
      if (!outcome.ok && this.#saved.get(plan.id) === plan) this.#saved.set(plan.id, { ...plan });
      done(outcome);
    });
  }

  /** Writes what changed. A plan that resumes from an older record asks the sources again. */
  save(plans: readonly Plan[]): void {
    for (const plan of plans) if (this.#saved.get(plan.id) !== plan) this.put(plan, () => {});
    for (const id of this.#saved.keys()) {
      if (plans.some((plan) => plan.id === id)) continue;
      this.#saved.delete(id);
      this.#storage.remove(`${PREFIX}${id}`, () => {});
    }
  }

  read(done: Completion<readonly StoredRecord[]>): void {
    this.#storage.list(PREFIX, done);
  }

  /** The plans in what `read` found; a damaged record is left out. */
  restore(records: readonly StoredRecord[]): readonly Plan[] {
    const plans = records.flatMap(({ value }) => {
      return planSchema.safeParse(readJson(new TextDecoder().decode(value))).data ?? [];
    });
    for (const plan of plans) this.#saved.set(plan.id, plan);
    return plans;
  }
}
