/** What a tenant can do. It only writes down wishes, and the controller fulfils them. */
import { DwcpError, type DwcpNode } from 'dwcp';
import { secondsOf, type Tenant, tenants, usage, type Vm, vms } from './records.js';

const ORDERS_KEPT = 200;

class Refusal extends Error {
  readonly statusCode: number;

  constructor(statusCode: 404 | 409, message: string) {
    super(message);
    this.statusCode = statusCode;
  }
}

export class Account {
  readonly #node: DwcpNode;
  readonly #name: string;

  constructor(node: DwcpNode, name: string) {
    this.#node = node;
    this.#name = name;
  }

  async show(): Promise<{ quota: number; vms: Record<string, Vm>; usedSeconds: number }> {
    const { value: tenant } = await this.#tenant();
    const own = await this.#vms();
    const hosts = await usage(this.#node).list();
    return {
      quota: tenant.quota,
      vms: Object.fromEntries(own.map(({ name, value }) => [name, value])),
      usedSeconds: hosts.reduce((sum, { value }) => sum + secondsOf(value, this.#name), 0),
    };
  }

  setQuota(quota: number): Promise<void> {
    return untilNoConflict(async () => {
      const now = await tenants(this.#node).get(this.#name);
      const tenant = { created: 0, orders: [], ...now?.value, quota };
      await tenants(this.#node).put(this.#name, tenant, { ifRevision: now?.revision ?? 0 });
    });
  }

  /** Resolves with the VM's name. An order with the same `key` gets the same answer. */
  create(key: string, memoryMib: number): Promise<string> {
    return untilNoConflict(async () => {
      const { value: tenant, revision } = await this.#tenant();
      const earlier = tenant.orders.find((order) => order.key === key);
      if (earlier) return earlier.vm ?? overQuota();
      const vm = (await this.#hasRoom(tenant)) ? `${this.#name}-${tenant.created + 1}` : null;
      const orders = [...tenant.orders, { key, vm }].slice(-ORDERS_KEPT);
      const created = tenant.created + (vm ? 1 : 0);
      await this.#node.commit([
        this.#writeTenant({ ...tenant, created, orders }, revision),
        ...(vm ? [vms(this.#node).write(vm, { state: 'running', memoryMib, host: null })] : []),
      ]);
      return vm ?? overQuota();
    });
  }

  start(name: string): Promise<void> {
    return untilNoConflict(async () => {
      const { value: tenant, revision } = await this.#tenant();
      const { value: vm, revision: ifRevision } = await this.#vm(name);
      if (vm.state === 'running') return;
      if (vm.state !== 'stopped') throw new Refusal(409, `${name} is ${vm.state}`);
      if (!(await this.#hasRoom(tenant))) overQuota();
      await this.#node.commit([
        this.#writeTenant(tenant, revision),
        vms(this.#node).write(name, { ...vm, state: 'running' }, { ifRevision }),
      ]);
    });
  }

  stop(name: string): Promise<void> {
    return untilNoConflict(async () => {
      const { value: vm, revision: ifRevision } = await this.#vm(name);
      if (vm.state !== 'running') return;
      await vms(this.#node).put(name, { ...vm, state: 'stopping' }, { ifRevision });
    });
  }

  delete(name: string): Promise<void> {
    return untilNoConflict(async () => {
      const { value: vm, revision: ifRevision } = await this.#vm(name);
      if (vm.state === 'stopped') await vms(this.#node).delete(name, { ifRevision });
      else await vms(this.#node).put(name, { ...vm, state: 'deleting' }, { ifRevision });
    });
  }

  async #hasRoom({ quota }: Tenant): Promise<boolean> {
    return (await this.#vms()).filter(({ value }) => value.state !== 'stopped').length < quota;
  }

  /** Whoever turns a VM on also writes its tenant, so only one of two requests gets the last place. */
  #writeTenant(tenant: Tenant, tenantRevision: number) {
    return tenants(this.#node).write(this.#name, tenant, { ifRevision: tenantRevision });
  }

  #vms() {
    return vms(this.#node).list({ prefix: `${this.#name}-` });
  }

  async #tenant() {
    return (await tenants(this.#node).get(this.#name)) ?? notFound(this.#name);
  }

  async #vm(name: string) {
    const isOwn = name.startsWith(`${this.#name}-`);
    return (isOwn && (await vms(this.#node).get(name))) || notFound(name);
  }
}

function overQuota(): never {
  throw new Refusal(409, 'the quota allows no further VM');
}

function notFound(name: string): never {
  throw new Refusal(404, `${name} does not exist`);
}

async function untilNoConflict<T>(attempt: () => Promise<T>): Promise<T> {
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (!(error instanceof DwcpError && error.code === 'ERR_DWCP_CONFLICT')) throw error;
    }
  }
}
