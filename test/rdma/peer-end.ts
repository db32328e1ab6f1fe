/**
 * The remote end of a test. It listens on an RDMA device's address and receives pages until it is
 * killed. When prompted on standard input, it prints a hash of its page digests.
 */
import { createHash } from 'node:crypto';
import { createRegion, digestPages } from '../../src/native.ts';
import { createNativeBulkTransport } from '../../src/transports/native-bulk.ts';

const [host = '', sizeBytes = '0', way = 'ring'] = process.argv.slice(2);
const isZeroCopy = way === 'direct';
const transport = createNativeBulkTransport({ threads: 2 });
const link = transport.openLink({ peer: 'a', windowBytes: 2 ** 24, chunkBytes: 2 ** 18 });
link.setRdma('require', '', isZeroCopy);
const region = createRegion({ name: 'to', sizeBytes: Number(sizeBytes) });
link.receivePages({ transferId: 42, epoch: 1, region, isZeroCopy }, () => {});
const listened = transport.listen({ host, port: 0 }, (stream) => {
  stream.subscribe((event) => {
    if (event.type !== 'join') return;
    stream.sendJoin(Uint8Array.of(1));
    stream.attach(link);
  });
});
if (!listened.ok) throw listened.error;
process.stdout.write(`${listened.value.port}\n`);
process.stdin.on('data', () => {
  const digests = digestPages(region, 0, region.sizeBytes / 4096);
  process.stdout.write(`${createHash('sha256').update(digests).digest('hex')}\n`);
});
