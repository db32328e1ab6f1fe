/**
 * Stores plans durably, so that a restarted agent continues its running plans and remembers how the
 * finished ones ended.
 */
import type { Plan } from '../../ports/placement.ts';
import type { Storage, StoredRecord } from '../../ports/storage.ts';
import type { Completion } from '../../util/errors.ts';
import { readJson } from '../../util/input/json.ts';
import { planSchema } from './schemas.ts';

const PLAN_KEY_PREFIX = 'plans/';
/**
 * A VM that a plan cannot move has a reason for every host that refuses it. Only this many reasons
 * are stored, to keep the record small.
 */
const STORED_REFUSALS_MAX = 4;
/** Likewise for a migration's warnings, all of which are in its source's log. */
const STORED_WARNINGS_MAX = 2;

export class PlanRecords {
  readonly #storage: Storage;
  readonly #savedPlanById = new Map<string, Plan>();

  constructor(storage: Storage) {
    this.#storage = storage;
  }

  put(plan: Plan, done: Completion<void>): void {
    this.#savedPlanById.set(plan.id, plan);
    const stays = plan.stays.map((stay) => {
      return { ...stay, refusals: stay.refusals.slice(0, STORED_REFUSALS_MAX) };
    });
    const migrations = plan.moves.map((migration) => ({
      ...migration,
      warnings: migration.warnings?.slice(0, STORED_WARNINGS_MAX),
    }));
    const value = new TextEncoder().encode(JSON.stringify({ ...plan, moves: migrations, stays }));
    this.#storage.put(`${PLAN_KEY_PREFIX}${plan.id}`, value, (outcome) => {
      // `save` skips a plan that is the same object as in `#savedPlanById`. After a failed write, put a
      // copy there, so that the next `save` writes the plan again.
      if (!outcome.ok && this.#savedPlanById.get(plan.id) === plan)
        this.#savedPlanById.set(plan.id, { ...plan });
      done(outcome);
    });
  }

  /**
   * Writes the plans that changed, and removes those that are gone. A lost write is harmless: a
   * plan that resumes from an older record asks the source hosts for the state of its migrations.
   */
  save(plans: readonly Plan[]): void {
    for (const plan of plans)
      if (this.#savedPlanById.get(plan.id) !== plan) this.put(plan, () => {});
    for (const id of this.#savedPlanById.keys()) {
      if (plans.some((plan) => plan.id === id)) continue;
      this.#savedPlanById.delete(id);
      this.#storage.remove(`${PLAN_KEY_PREFIX}${id}`, () => {});
    }
  }

  read(done: Completion<readonly StoredRecord[]>): void {
    this.#storage.list(PLAN_KEY_PREFIX, done);
  }

  /** Decodes the plans from the records that `read` returned, and skips damaged records. */
  restore(records: readonly StoredRecord[]): readonly Plan[] {
    const plans = records.flatMap(({ value }) => {
      return planSchema.safeParse(readJson(value)).data ?? [];
    });
    for (const plan of plans) this.#savedPlanById.set(plan.id, plan);
    return plans;
  }
}
