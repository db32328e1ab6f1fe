/** node main.js CONFIG [ADDRESS] [STATE_DIRECTORY]: runs in place of `dwcp agent`. */
import { startAgent } from 'dwcp';
import { type Settings, serve } from './service.js';

const [config, host = '127.0.0.1', directory = '/var/lib/vm-service'] = process.argv.slice(2);

const settings: Settings = {
  listen: { host, port: 8080 },
  directory,
  // An empty machine. A real service would add a disk and a network card.
  specOf: (memoryMib) => ({
    kind: 'qemu',
    args: `-machine q35 -accel tcg -m ${memoryMib}M -nodefaults -display none`.split(' '),
    sharedDisks: [],
    localDisks: [],
  }),
};

await startAgent({
  config,
  onStart: (node, { signal }) => serve(node, settings, signal),
  manageProcess: true,
});
