/** Reads what libvirtd says about the writes to a domain's disks. */
import type { DiskWrites } from '../../../ports/libvirt/daemon.ts';
import type { ExceededThreshold } from '../../../ports/write-watch.ts';
import type { XdrReader } from './xdr.ts';

/** The reply to a request for the block statistics of one domain. Only local disks have a path. */
export function readDiskWrites(reply: XdrReader): readonly DiskWrites[] {
  const records = reply.list(() => [reply.domain(), reply.parameters()] as const);
  const values = records[0]?.[1] ?? new Map<string, string | number>();
  return [...values].flatMap(([key, path]) => {
    const disk = /^(block\.\d+)\.path$/.exec(key)?.[1];
    if (disk === undefined) return [];
    const numberOf = (name: string): number => Number(values.get(`${disk}.${name}`)) || 0;
    return {
      target: String(values.get(`${disk}.name`)),
      file: String(path),
      isDevice: String(path).startsWith('/dev/'),
      wasWritten: numberOf('wr.reqs') > 0,
      highestEndBytes: numberOf('allocation'),
      thresholdBytes: numberOf('threshold'),
    };
  });
}

export function readExceededThreshold(body: XdrReader): ExceededThreshold {
  const [_domain, _target, hasPath] = [body.domain(), body.text(), body.int()];
  return {
    file: hasPath ? body.text() : '',
    thresholdBytes: body.long(),
    excessBytes: body.long(),
  };
}
