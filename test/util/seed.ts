/** The seed of random tests. The test runner takes it from the commit, so that a commit passes or fails on every run alike. */
export const seed: number = Number(process.env['DWCP_SEED'] ?? 1);
