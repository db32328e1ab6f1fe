// Writes V8's code cache for dist/bundle, for the Node that runs this script. V8 compiles a function
// at its first call, so the cache has what these commands run, and is no larger than they need.
import { mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { Server } from '@grpc/grpc-js';
import { adminMethods } from '../dist/src/agent/admin/methods.js';
import { AdminServerCredentials } from '../dist/src/agent/admin/tls.js';
import { CODE_CACHE, loadBundle, loadedFiles } from '../dist/src/cli/bundle-loader.js';
import { createAuthority, issueNodeIdentity } from '../dist/src/identity/authority.js';
import { saveNodeIdentity } from '../dist/src/identity/files.js';

const COMMANDS = [
  ['--help'],
  ['status'],
  ['events'],
  ['vm', 'list'],
  ['completion', 'bash', 'migrate', ''],
];

/** Each call's answer takes from this the fields that it has. */
const ANSWER = {
  json: '[]',
  guests: [{ workload: {} }],
  peers: [{ rdma: {} }],
  owners: [{}],
  group: { consensus: {}, cluster: {} },
  members: [{}],
};

/** Returns the configuration of a stand-in for an agent. */
async function startServer(directory) {
  const identity = await issueNodeIdentity(await createAuthority(), 'a');
  const server = new Server();
  const handlers = Object.keys(adminMethods).map((name) => [name, (_, done) => done(null, ANSWER)]);
  const listEvents = (_, done) => done(null, { json: '{"events":[]}' });
  server.addService(adminMethods, { ...Object.fromEntries(handlers), listEvents });
  const credentials = new AdminServerCredentials({ identity, onChange() {} });
  const port = await promisify(server.bindAsync.bind(server))('127.0.0.1:0', credentials);
  const { certFile, keyFile, caFile } = saveNodeIdentity(directory, identity);
  return `id: a
listen: 127.0.0.1:0
dataDir: data
admin:
  listen: 127.0.0.1:${port}
identity: ${JSON.stringify({ certFile, keyFile, caFile })}
`;
}

function writeCache(name, { script }) {
  // V8 does not check the contents, so no command may find half a file.
  const unfinished = join(CODE_CACHE, 'unfinished');
  writeFileSync(unfinished, script.createCachedData());
  renameSync(unfinished, join(CODE_CACHE, name));
}

const directory = mkdtempSync(join(tmpdir(), 'dwcp-code-cache-'));
process.on('exit', () => rmSync(directory, { recursive: true, force: true }));
const config = join(directory, 'agent.yaml');
writeFileSync(config, await startServer(directory));
// Other variables could point the commands at a real agent.
process.env = { DWCP_CONFIG: config };
rmSync(dirname(CODE_CACHE), { recursive: true, force: true });
for (const args of COMMANDS) await loadBundle().main(args);
// Once more without an agent.
process.env.DWCP_ADMIN_LISTEN = '127.0.0.1:0';
await loadBundle().main(['status']);

mkdirSync(CODE_CACHE, { recursive: true });
for (const [name, file] of loadedFiles) writeCache(name, file);

// An agent changes V8's flags while it loads, and code fits only the flags under which it is saved.
// So each of its own files is saved as it is loaded. The agent then ends, for want of a configuration.
loadedFiles.set = (name, file) => {
  writeCache(name, file);
  return Map.prototype.set.call(loadedFiles, name, file);
};
writeFileSync(config, '');
await loadBundle().main(['agent']);
process.exit(0);
