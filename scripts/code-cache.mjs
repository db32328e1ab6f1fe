// Writes V8's code cache for dist/bundle, for the Node that runs this script. V8 compiles a function
// at its first call, so the cache has what these commands run, and is no larger than they need.
//
//   node scripts/code-cache.mjs [STAGE ENTRY SNAPSHOT]      a package also gets a snapshot
import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { Server } from '@grpc/grpc-js';
import { startLocalServer } from '../dist/src/agent/admin/local-server.js';
import { adminMethods } from '../dist/src/agent/admin/methods.js';
import { AdminServerCredentials } from '../dist/src/agent/admin/tls.js';
import { CODE_CACHE, loadBundle, loadedFiles } from '../dist/src/cli/bundle-loader.js';
import { createAuthority, issueNodeIdentity } from '../dist/src/identity/authority.js';
import { saveNodeIdentity } from '../dist/src/identity/files.js';

const EVERYDAY_COMMANDS = [
  ['status'],
  ['vm', 'list'],
  ['host', 'list'],
  ['migrate', 'vm', '--to', 'b'],
];
const OTHER_COMMANDS = [['--help'], ['events'], ['completion', 'bash', 'migrate', '']];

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
async function startServers(directory, localSocket) {
  const identity = await issueNodeIdentity(await createAuthority(), 'a');
  const server = new Server();
  const handlers = Object.keys(adminMethods).map((name) => [name, (_, done) => done(null, ANSWER)]);
  const listEvents = (_, done) => done(null, { json: '{"events":[]}' });
  const migrate = (call) => {
    call.write({ progress: {} });
    call.write({ receipt: {} });
    call.end();
  };
  const service = { ...Object.fromEntries(handlers), listEvents, migrate };
  server.addService(adminMethods, service);
  await startLocalServer(localSocket, (name, call, reply) => service[name](call, reply));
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
const localSocket = join(directory, 'socket');
writeFileSync(config, await startServers(directory, localSocket));
// Other variables could point the commands at a real agent.
process.env = { DWCP_CONFIG: config };
rmSync(dirname(CODE_CACHE), { recursive: true, force: true });
for (const args of [...EVERYDAY_COMMANDS, ...OTHER_COMMANDS]) await loadBundle().main(args);
process.env.DWCP_LOCAL_SOCKET = localSocket;
for (const args of EVERYDAY_COMMANDS) await loadBundle().main(args);
// Once more without an agent.
process.env.DWCP_ADMIN_LISTEN = '127.0.0.1:0';
await loadBundle().main(['status']);

mkdirSync(CODE_CACHE, { recursive: true });
for (const [name, file] of loadedFiles) writeCache(name, file);

const [stage, entry, snapshot] = process.argv.slice(2);
if (snapshot !== undefined) {
  const args = ['--snapshot-blob', snapshot, '--build-snapshot', entry, stage];
  const env = { DWCP_LOCAL_SOCKET: localSocket };
  await promisify(execFile)(process.execPath, [...args, JSON.stringify(EVERYDAY_COMMANDS)], {
    env,
  });
}

// An agent changes V8's flags while it loads, and code fits only the flags under which it is saved.
// So each of its own files is saved as it is loaded. The agent then ends, for want of a configuration.
loadedFiles.set = (name, file) => {
  writeCache(name, file);
  return Map.prototype.set.call(loadedFiles, name, file);
};
writeFileSync(config, '');
await loadBundle().main(['agent']);
process.exit(0);
