/** XDR, the encoding of libvirt's RPC. Reading throws `ERR_DWCP_PROTOCOL` for malformed bytes. */
import type { DomainId } from '../../../ports/libvirt/daemon.ts';
import { DwcpError } from '../../../util/errors.ts';

const UUID_BYTES = 16;
const TYPED_PARAM_INT = 1;
const TYPED_PARAM_STRING = 7;
/** Signed and unsigned integers of 64 bits, and doubles. */
const EIGHT_BYTE_PARAM_TYPES = [3, 4, 5];
/** libvirtd finds a domain by its UUID, and ignores the number that a running one has. */
const NO_DOMAIN_ID = -1;

export function int(value: number): Buffer {
  const out = Buffer.alloc(4);
  out.writeInt32BE(value);
  return out;
}

export function long(value: number): Buffer {
  const out = Buffer.alloc(8);
  out.writeBigUInt64BE(BigInt(value));
  return out;
}

export function bytes(data: Uint8Array): Buffer {
  return Buffer.concat([int(data.length), data, Buffer.alloc(-data.length & 3)]);
}

export function text(value: string): Buffer {
  return bytes(Buffer.from(value));
}

export function optional(value: Buffer | null): Buffer {
  return value === null ? int(0) : Buffer.concat([int(1), value]);
}

export function rawUuid(uuid: string): Buffer {
  const raw = Buffer.alloc(UUID_BYTES);
  raw.write(uuid.replaceAll('-', ''), 'hex');
  return raw;
}

export function domain({ name, uuid }: DomainId): Buffer {
  return Buffer.concat([text(name), rawUuid(uuid), int(NO_DOMAIN_ID)]);
}

export function parameters(values: Readonly<Record<string, string | number>>): Buffer {
  const pairs = Object.entries(values);
  const encodedParameters = pairs.flatMap(([key, value]) =>
    typeof value === 'number'
      ? [text(key), int(TYPED_PARAM_INT), int(value)]
      : [text(key), int(TYPED_PARAM_STRING), text(value)],
  );
  return Buffer.concat([int(pairs.length), ...encodedParameters]);
}

export function malformedMessageError(what: string): DwcpError {
  return new DwcpError('ERR_DWCP_PROTOCOL', `libvirtd sent ${what}`, {
    hint: 'Check that libvirt.socket names the socket of libvirtd or virtqemud.',
  });
}

export class XdrReader {
  readonly #data: Buffer;
  #offset = 0;

  constructor(data: Buffer) {
    this.#data = data;
  }

  int(): number {
    return this.#take(4).readInt32BE();
  }

  long(): number {
    return Number(this.#take(8).readBigUInt64BE());
  }

  bytes(): Buffer {
    const count = this.int();
    const data = this.#take(count);
    this.#take(-count & 3);
    return data;
  }

  text(): string {
    return this.bytes().toString();
  }

  domain(): DomainId {
    const name = this.text();
    const hex = this.#take(UUID_BYTES).toString('hex');
    this.int();
    return { name, uuid: hex.replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-') };
  }

  /** Of numbers, only unsigned integers read correctly. */
  parameters(): Map<string, string | number> {
    const readValue = (type: number): string | number => {
      if (type === TYPED_PARAM_STRING) return this.text();
      return EIGHT_BYTE_PARAM_TYPES.includes(type) ? this.long() : this.int();
    };
    return new Map(this.list(() => [this.text(), readValue(this.int())] as const));
  }

  /** The unread bytes, such as an object's handle for a later call. */
  rest(): Buffer {
    return this.#take(this.#data.length - this.#offset);
  }

  /** Each item takes some bytes, so a false count ends with the message. */
  list<T>(item: () => T): T[] {
    const items: T[] = [];
    for (let remaining = this.int(); remaining > 0; remaining -= 1) items.push(item());
    return items;
  }

  #take(count: number): Buffer {
    if (count < 0 || this.#offset + count > this.#data.length)
      throw malformedMessageError('a truncated message');
    this.#offset += count;
    return this.#data.subarray(this.#offset - count, this.#offset);
  }
}
