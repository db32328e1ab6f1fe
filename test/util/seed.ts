/** The seed of random tests. It is fixed, except in `.ci/run changed` and `.ci/run full`: see `.ci/seed`. */
export const seed: number = Number(process.env['DWCP_SEED'] ?? 1);
