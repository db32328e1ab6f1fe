/**
 * The echo server for round-trip measurements: replies with one byte to each request of a fixed
 * size.
 */
import { type AddressInfo, createServer } from 'node:net';

const bytes = Number(process.argv[2]);
const server = createServer((socket) => {
  let receivedBytes = 0;
  socket.setNoDelay(true);
  socket.on('data', (piece) => {
    receivedBytes += piece.length;
    if (receivedBytes < bytes) return;
    receivedBytes -= bytes;
    socket.write('.');
  });
});
server.listen(0, '127.0.0.1', () => process.send?.((server.address() as AddressInfo).port));
