/**
 * The actions that an operator can trigger from the web UI. A response only means that the work has
 * started; the result appears later on the UI's pages.
 */
import { filter, firstValueFrom } from 'rxjs';
import { z } from 'zod';
import { migrateRequestToWire } from '../../actors/admin-wire/migration-wire.ts';
import type { DwcpNode } from '../../api/node.ts';
import type { MigrationProgress } from '../../api.ts';
import { DwcpError } from '../../util/errors.ts';
import type { FollowedMigration } from '../admin/follow-cutover.ts';
import type { MigrationForwarder } from '../admin/forwarding.ts';
import { adminMethods } from '../admin/methods.ts';
import type { WebUiAction } from './permissions.ts';

export type Action =
  | { readonly type: 'move'; readonly vm: string; readonly to: string }
  /** Proposes a plan to evacuate the host. No VM migrates until a `runPlan` request follows. */
  | { readonly type: 'evacuate'; readonly host: string }
  | {
      readonly type: 'cancel' | 'cutover' | 'cutoverPlan' | 'runPlan' | 'stopPlan';
      readonly id: string;
    };

/** The permission that each web UI request needs in the `page.actions` setting. */
export const REQUIRED_PERMISSIONS: Readonly<Record<Action['type'], WebUiAction>> = {
  move: 'move',
  cancel: 'cancel',
  cutover: 'move',
  evacuate: 'evacuate',
  runPlan: 'evacuate',
  cutoverPlan: 'evacuate',
  stopPlan: 'evacuate',
};

const actionSchema = z.discriminatedUnion('type', [
  z.strictObject({ type: z.literal('move'), vm: z.string(), to: z.string() }),
  z.strictObject({ type: z.literal('evacuate'), host: z.string() }),
  z.strictObject({
    type: z.enum(['cancel', 'cutover', 'cutoverPlan', 'runPlan', 'stopPlan']),
    id: z.string(),
  }),
]);

export function parseAction(json: string): Action {
  try {
    return actionSchema.parse(JSON.parse(json));
  } catch (cause) {
    const hint = 'Send JSON such as {"type":"move","vm":"vm1","to":"host-b"}.';
    throw new DwcpError(
      'ERR_DWCP_USAGE',
      'a request to the web UI is not valid JSON, or describes no action that the web UI supports',
      { hint, cause },
    );
  }
}

/**
 * Resolves with the plan, or with the id of the migration. As with a command, a request about a
 * migration goes to its source.
 */
export async function performAction(
  node: DwcpNode,
  migrations: MigrationForwarder,
  action: Action,
  operator: string,
): Promise<object> {
  switch (action.type) {
    case 'move': {
      const { requestSerialize, requestDeserialize } = adminMethods.migrate;
      const request = requestSerialize(migrateRequestToWire(action.vm, { to: action.to }));
      return untilUnderWay(migrations.migrate(requestDeserialize(request), operator, 'webUi'));
    }
    case 'cancel':
      await migrations.cancel({ migrationId: action.id }, operator);
      return { id: action.id };
    case 'cutover':
      return untilUnderWay(await migrations.cutover(action.id, operator));
    case 'evacuate':
      return node.placement.propose({ type: 'evacuate', subject: action.host });
    case 'runPlan':
      return node.placement.run(action.id, operator);
    case 'cutoverPlan':
      return node.placement.cutover(action.id);
    case 'stopPlan':
      return node.placement.stop(action.id);
  }
}

/** A request that is refused at once leaves no trace in any view, so its error is returned here. */
async function untilUnderWay({ progress$, done }: FollowedMigration): Promise<object> {
  const isUnderWay = ({ phase, hold }: MigrationProgress): boolean =>
    phase !== 'failed' && hold?.isCuttingOver !== false;
  const progress = firstValueFrom(progress$.pipe(filter(isUnderWay))).catch(() => done);
  return { id: (await Promise.race([progress, done])).migrationId };
}
