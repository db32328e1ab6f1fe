/**
 * The load generator process of a consensus benchmark. It is controlled over the IPC channel of
 * `fork`.
 */
import { KvClient } from './client.ts';
import { generateValue, keyOf, type LoadFigures, type LoadPlan, runLoad } from './load.ts';

export interface ClientPlan extends LoadPlan {
  readonly address: string;
  readonly operation: 'put' | 'linearizableRange' | 'serializableRange';
}

export type ClientReport =
  | { readonly type: 'loaded'; readonly figures: LoadFigures }
  | { readonly type: 'failed'; readonly error: string };

const clients = new Map<string, KvClient>();

process.on('message', (plan: ClientPlan) => {
  const client = clients.get(plan.address) ?? new KvClient(plan.address);
  clients.set(plan.address, client);
  const issue = (operation: number, done: (error: Error | null) => void): void => {
    const key = keyOf(operation);
    if (plan.operation === 'put') {
      client.put({ key, value: generateValue(operation, plan.valueBytes) }, done);
      return;
    }
    const isSerializable = plan.operation === 'serializableRange';
    client.range({ key, isSerializable }, (error, answer) => {
      const isEmpty = error === null && answer?.value == null;
      done(isEmpty ? new Error(`${key} holds nothing`) : error);
    });
  };
  runLoad(plan, issue).then(
    (figures) => report({ type: 'loaded', figures }),
    (error: unknown) => report({ type: 'failed', error: String(error) }),
  );
});

function report(message: ClientReport): void {
  process.send?.(message);
}
