// What "node --build-snapshot" runs: the everyday commands, against the stand-in for an agent. The
// snapshot has their code and Node's own, loaded and compiled. Arguments: STAGE COMMANDS-AS-JSON.
import fs from 'node:fs';
import { startupSnapshot } from 'node:v8';
import { loadBundle, loadedFiles } from '../../dist/src/cli/bundle-loader.js';

/** The code believes that it is installed, because the snapshot keeps the paths that it derives. */
async function withStagedFiles(stage, work) {
  const { existsSync, readFileSync } = fs;
  const staged = (path) => stage + (path.pathname ?? path);
  fs.existsSync = (path) => existsSync(staged(path));
  fs.readFileSync = (path, options) => readFileSync(staged(path), options);
  await work();
  Object.assign(fs, { existsSync, readFileSync });
}

async function runCommands(stage, commands) {
  await withStagedFiles(stage, async () => {
    for (const args of commands) await loadBundle().main(args);
  });
  // A snapshot cannot hold these.
  for (const file of loadedFiles.values()) delete file.script;
}

void runCommands(process.argv[2], JSON.parse(process.argv[3]));
startupSnapshot.setDeserializeMainFunction(() => loadBundle().main(process.argv.slice(2)));
