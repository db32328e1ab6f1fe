/**
 * Loads the packages that an agent uses. A migration runs little of their code, so they are loaded
 * before dwcp's own modules are precompiled. One that is missing here only slows the agent's start.
 */
export async function loadAgentDependencies(): Promise<void> {
  await Promise.all([
    import('@grpc/grpc-js'),
    import('@rgrove/parse-xml'),
    import('nact'),
    import('pino'),
    import('prom-client'),
    import('rxjs'),
    import('yaml'),
    // Importing zod itself would keep its unused parts in the bundle.
    import('../util/input/schemas.ts'),
  ]);
}
