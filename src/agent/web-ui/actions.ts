/**
 * The actions that an operator can trigger from the web UI. A response only means that the work has
 * started; the result appears later on the UI's pages.
 */
import { z } from 'zod';
import type { DwcpNode } from '../../api/node.ts';
import { DwcpError } from '../../util/errors.ts';

export const WEB_UI_ACTIONS = ['move', 'cancel', 'evacuate'] as const;
export type WebUiAction = (typeof WEB_UI_ACTIONS)[number];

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

/** Resolves with the plan, or with the id of the migration. */
export async function performAction(
  node: DwcpNode,
  action: Action,
  operator: string,
): Promise<object> {
  switch (action.type) {
    case 'move':
      return startMigration(node, action.vm, action.to, operator);
    case 'cancel':
      await node.cancel(action.id);
      return { id: action.id };
    case 'cutover':
      await node.cutover(action.id);
      return { id: action.id };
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

/**
 * Starts a migration and waits for its first progress report. A migration that is refused at once
 * never appears in the web UI, so its error must be returned here.
 */
function startMigration(node: DwcpNode, vm: string, to: string, operator: string): Promise<object> {
  const { id, progress$, done } = node.migrate(vm, { to });
  node.placement.attribute(id, operator);
  return new Promise((resolve, reject) => {
    progress$.subscribe(({ phase }) => phase !== 'failed' && resolve({ id }));
    done.then(() => resolve({ id }), reject);
  });
}
