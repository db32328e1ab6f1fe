/** A service that embeds the agent. It takes the arguments of `dwcp agent`, and prints JSON lines. */
import { once } from 'node:events';
import { setImmediate } from 'node:timers/promises';
import { startAgent } from '../../../src/index.ts';

// A handle of the program's own must not keep a stopped service alive.
setInterval(() => {}, 60_000);
await startAgent({
  config: process.argv.at(-1),
  manageProcess: true,
  onStart: async (_node, { signal }) => {
    console.log(JSON.stringify({ type: 'ready', socket: process.env['NOTIFY_SOCKET'] }));
    const failed = once(process, 'SIGUSR2').then(() => Promise.reject(new Error('planted')));
    await Promise.race([once(signal, 'abort'), failed]);
    await setImmediate();
    console.log(JSON.stringify({ type: 'cleanedUp' }));
  },
});
