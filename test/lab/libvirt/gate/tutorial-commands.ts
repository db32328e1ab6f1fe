/** The `dwcp` commands that follow `init` and `join` in the libvirt part of docs/tutorial.md, in order. */
export const TUTORIAL_COMMANDS = {
  share: 'config set storage.shared /srv/shared',
  adopt: 'config set libvirt.adopt true',
  list: 'vm list --all',
  migrate: 'migrate web --to host-b',
  migrateAgain: 'migrate web --to host-c --shared-ram',
  drain: 'host drain host-c',
  restore: 'host restore host-c',
  protect: 'vm protect --all',
} as const;
