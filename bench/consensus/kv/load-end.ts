/** Generates gRPC load on a member from a separate process, as etcd's clients would. */
import { assert } from '../../../src/util/assert.ts';
import { childPlan, serve } from '../../child.ts';
import { KvClient } from './client.ts';
import { generateValue, keyOf, type LoadPlan, runLoad } from './load.ts';

export type LoadClient = typeof functions;

const clients = new Map<string, KvClient>();

function clientOf(address: string): KvClient {
  const client = clients.get(address) ?? new KvClient(address);
  clients.set(address, client);
  return client;
}

const functions = {
  put: (address: string, plan: LoadPlan) =>
    runLoad(plan, (operation) =>
      clientOf(address).put(keyOf(operation), generateValue(operation, plan.valueBytes)),
    ),
  range: (address: string, plan: LoadPlan, isSerializable: boolean) =>
    runLoad(plan, async (operation) => {
      const { kvs } = await clientOf(address).range(keyOf(operation), isSerializable);
      assert(kvs.length > 0, 'a read finds a value');
    }),
};
childPlan();
serve(functions);
