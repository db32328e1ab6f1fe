/** Asks libvirtd for the networks, pools, secrets and CPU that a domain needs. Changes nothing. */

import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import type { DomainPlatform, HostNeed, LibvirtNeed } from '../../../ports/vmm/needs.ts';
import { attributeAt, findAll, parseXml, textAt } from '../../../protocols/libvirt/xml.ts';
import { DwcpError } from '../../../util/errors.ts';
import { toPromise } from '../../../util/promised.ts';
import { shell } from '../../../util/shell.ts';
import type { NeedProblem } from '../../vmm/host/needs.ts';
import { REMOTE_RPC_PROGRAM } from './daemon.ts';
import type { RpcChannel } from './rpc.ts';
import { int, optional, rawUuid, text, XdrReader } from './xdr.ts';

/** The numbers of remote_protocol.x and virterror.h. */
const PROCEDURES = {
  close: 2,
  capabilities: 7,
  networkXml: 43,
  network: 46,
  pool: 84,
  secretByUuid: 141,
  secretValue: 145,
  secretByUsage: 147,
  networkIsActive: 152,
  poolIsActive: 154,
  filter: 175,
  domainCapabilities: 342,
  compareCpu: 393,
} as const;
const LIBVIRT_ERROR_CODES = { noSupport: 3, privateSecret: 65, unsupportedOperation: 84 } as const;
const SECRET_USAGE_CODES: Readonly<Record<string, number>> = { passphrase: 1, ceph: 2, iscsi: 3 };
const NO_FLAGS = int(0);
const FAIL_IF_INCOMPATIBLE = int(1);

export class LibvirtResources {
  /** The bridges of the networks that were found. libvirt calls a network active without its bridge. */
  readonly bridgeNeeds: HostNeed[] = [];
  readonly #channel: RpcChannel;

  constructor(channel: RpcChannel) {
    this.#channel = channel;
  }

  /** Rejects if libvirtd gives no answer, which proves nothing about the need. */
  async find(need: LibvirtNeed): Promise<NeedProblem> {
    const why = await this.#unmetReason(need).catch((error: unknown) => {
      if (error instanceof DwcpError && error.code === 'ERR_DWCP_GUEST_STATE')
        return `is not available (${error.message})`;
      throw error;
    });
    if (why === null) return null;
    const [what, hint] = needLabelAndHint(need);
    return { problem: `the ${what} ${why}`, hint };
  }

  /** The ids with which libvirt runs QEMU, as `UID:GID`. */
  async qemuUidAndGid(): Promise<string | undefined> {
    const model = await this.#securityModel('dac');
    return model && textAt(model, 'baselabel')?.replaceAll('+', '');
  }

  close(): void {
    this.#channel.close({
      program: REMOTE_RPC_PROGRAM,
      procedure: PROCEDURES.close,
      args: [],
      read: () => {},
    });
  }

  async #unmetReason(need: LibvirtNeed): Promise<string | null> {
    switch (need.kind) {
      case 'network':
      case 'pool': {
        const handle = await this.#callProcedure(need.kind, [text(need.name)]);
        if (new XdrReader(await this.#callProcedure(`${need.kind}IsActive`, [handle])).int() === 0)
          return 'is not active';
        if (need.kind === 'pool') return null;
        const name = attributeAt(
          await this.#callForXml('networkXml', [handle, NO_FLAGS]),
          'bridge',
          'name',
        );
        if (name !== undefined) this.bridgeNeeds.push({ kind: 'bridge', name });
        return null;
      }
      case 'filter':
        await this.#callProcedure('filter', [text(need.name)]);
        return null;
      case 'secret': {
        const { name, usage } = need;
        const handle = await (usage === null
          ? this.#callProcedure('secretByUuid', [rawUuid(name)])
          : this.#callProcedure('secretByUsage', [
              int(SECRET_USAGE_CODES[usage] ?? 0),
              text(name),
            ]));
        // Only reading a secret tells whether it has a value.
        (
          await this.#callProcedure(
            'secretValue',
            [handle, NO_FLAGS],
            [LIBVIRT_ERROR_CODES.privateSecret],
          )
        ).fill(0);
        return null;
      }
      case 'securityModel':
        return (await this.#securityModel(need.name)) ? null : 'is not enabled';
      case 'machine':
        await this.#callProcedure('domainCapabilities', [
          ...encodePlatform(need.platform),
          NO_FLAGS,
        ]);
        return null;
      case 'cpu': {
        const args = [...encodePlatform(need.platform), text(need.xml), FAIL_IF_INCOMPATIBLE];
        await this.#callProcedure('compareCpu', args, [
          LIBVIRT_ERROR_CODES.noSupport,
          LIBVIRT_ERROR_CODES.unsupportedOperation,
        ]);
        return null;
      }
    }
  }

  async #securityModel(name: string): Promise<XmlElement | undefined> {
    const models = findAll(await this.#callForXml('capabilities', []), 'host/secmodel');
    return models.find((model) => textAt(model, 'model') === name);
  }

  async #callForXml(name: keyof typeof PROCEDURES, args: readonly Buffer[]): Promise<XmlElement> {
    return parseXml(new XdrReader(await this.#callProcedure(name, args)).text());
  }

  #callProcedure(
    name: keyof typeof PROCEDURES,
    args: readonly Buffer[],
    ignoredErrorCodes: readonly number[] = [],
  ): Promise<Buffer> {
    const resultsByErrorCode = Object.fromEntries(
      ignoredErrorCodes.map((error) => [error, Buffer.alloc(0)]),
    );
    const call = {
      program: REMOTE_RPC_PROGRAM,
      procedure: PROCEDURES[name],
      args,
      resultsByErrorCode,
    };
    return toPromise((done) =>
      this.#channel.call<Buffer>({ ...call, read: (reply) => reply.rest() }, done),
    );
  }
}

function encodePlatform(platform: DomainPlatform): readonly Buffer[] {
  return platform.map((part) => optional(part === null ? null : text(part)));
}

function needLabelAndHint(need: LibvirtNeed): readonly [what: string, hint: string] {
  switch (need.kind) {
    case 'network':
      return [
        `network ${need.name}`,
        `Define it on that host, and run "${shell`virsh net-start ${need.name}`}".`,
      ];
    case 'pool':
      return [
        `storage pool ${need.name}`,
        `Define it on that host, and run "${shell`virsh pool-start ${need.name}`}".`,
      ];
    case 'filter':
      return [`network filter ${need.name}`, 'Add it on that host with "virsh nwfilter-define".'];
    case 'secret':
      return [
        `secret ${need.name}`,
        'Add it on that host with "virsh secret-define" and "virsh secret-set-value".',
      ];
    case 'securityModel':
      return [
        `security model ${need.name}`,
        'Use the same security_driver in qemu.conf on all hosts.',
      ];
    case 'machine':
      return ["VM's emulator or machine type", 'Compare "virsh capabilities" on the hosts.'];
    case 'cpu':
      return ["VM's CPU", 'Find a model for all hosts with "virsh hypervisor-cpu-baseline".'];
  }
}
