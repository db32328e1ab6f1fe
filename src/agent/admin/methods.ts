/** The gRPC service definition for `proto/admin.proto`, shared by the client and the server. */
import { dwcp } from '#wire';

/** The interface that the generated message classes share. */
export interface MessageClass {
  encode(message: never): { finish(): Uint8Array };
  decode(bytes: Uint8Array): object;
}

/** One gRPC method with the codecs of its request and response. */
export interface AdminMethod<Q extends MessageClass, A extends MessageClass> {
  readonly path: string;
  readonly requestStream: boolean;
  readonly responseStream: boolean;
  requestSerialize(message: Parameters<Q['encode']>[0]): Buffer;
  requestDeserialize(bytes: Buffer): ReturnType<Q['decode']>;
  responseSerialize(message: Parameters<A['encode']>[0]): Buffer;
  responseDeserialize(bytes: Buffer): ReturnType<A['decode']>;
}

type Empty = typeof dwcp.AdminEmpty;

export interface AdminMethods {
  readonly status: AdminMethod<Empty, typeof dwcp.AdminStatus>;
  readonly listGuests: AdminMethod<Empty, typeof dwcp.AdminGuests>;
  readonly listMigrations: AdminMethod<Empty, typeof dwcp.AdminMigrations>;
  readonly migrate: AdminMethod<typeof dwcp.AdminMigrateRequest, typeof dwcp.AdminMigrateEvent>;
  readonly migrateHeld: AdminMethods['migrate'];
  readonly cutover: AdminMethod<typeof dwcp.AdminCancelRequest, typeof dwcp.AdminMigrateEvent>;
  readonly checkMove: AdminMethod<typeof dwcp.AdminMigrateRequest, typeof dwcp.AdminMoveCheck>;
  readonly cancel: AdminMethod<typeof dwcp.AdminCancelRequest, Empty>;
  readonly claim: AdminMethod<typeof dwcp.AdminClaimRequest, typeof dwcp.AdminClaimReply>;
  readonly setMaxBandwidth: AdminMethod<typeof dwcp.AdminSetMaxBandwidthRequest, Empty>;
  readonly limitMigration: AdminMethod<typeof dwcp.AdminLimitMigrationRequest, Empty>;
  readonly setLinkMode: AdminMethod<typeof dwcp.AdminSetLinkModeRequest, Empty>;
  readonly listGroup: AdminMethod<Empty, typeof dwcp.AdminGroupMembers>;
  readonly joinGroup: AdminMethod<typeof dwcp.AdminJoinGroupRequest, typeof dwcp.AdminGroupMembers>;
  readonly changeGroup: AdminMethod<
    typeof dwcp.AdminChangeGroupRequest,
    typeof dwcp.AdminGroupMembers
  >;
  readonly startGuest: AdminMethod<typeof dwcp.AdminStartGuestRequest, typeof dwcp.AdminGuest>;
  readonly releaseGuest: AdminMethod<typeof dwcp.AdminReleaseRequest, Empty>;
  readonly proposePlan: AdminMethod<typeof dwcp.AdminPlanGoal, typeof dwcp.AdminPlan>;
  readonly proposeHeldPlan: AdminMethods['proposePlan'];
  readonly cutoverPlan: AdminMethods['runPlan'];
  readonly runPlan: AdminMethod<typeof dwcp.AdminPlanId, typeof dwcp.AdminPlan>;
  readonly stopPlan: AdminMethod<typeof dwcp.AdminPlanId, typeof dwcp.AdminPlan>;
  readonly listPlans: AdminMethod<Empty, typeof dwcp.AdminPlans>;
  readonly listMoves: AdminMethod<Empty, typeof dwcp.AdminMoves>;
  readonly explainVm: AdminMethod<typeof dwcp.AdminVmName, typeof dwcp.AdminVerdicts>;
  readonly defineVm: AdminMethod<typeof dwcp.AdminVmRequest, Empty>;
  readonly defineAutostartVm: AdminMethods['defineVm'];
  readonly listClusterVms: AdminMethods['listDefinedVms'];
  readonly prepareShutdown: AdminMethod<
    typeof dwcp.AdminShutdownRequest,
    typeof dwcp.AdminShutdownProgress
  >;
  readonly setDrained: AdminMethod<typeof dwcp.AdminDrainRequest, Empty>;
  readonly listDefinedVms: AdminMethod<Empty, typeof dwcp.AdminDefinedVms>;
  readonly listLocalDomains: AdminMethod<Empty, typeof dwcp.AdminLocalDomains>;
  readonly adoptDomain: AdminMethod<
    typeof dwcp.AdminAdoptDomainRequest,
    typeof dwcp.AdminAdoptDomainReply
  >;
  readonly startVm: AdminMethod<typeof dwcp.AdminVmRequest, typeof dwcp.AdminVmPlace>;
  readonly stopVm: AdminMethod<typeof dwcp.AdminVmRequest, typeof dwcp.AdminVmPlace>;
  readonly setVmRules: AdminMethod<typeof dwcp.AdminVmRules, Empty>;
  readonly listVmRules: AdminMethod<Empty, typeof dwcp.AdminVmRulesList>;
  readonly listForecasts: AdminMethod<Empty, typeof dwcp.AdminForecasts>;
  readonly openPage: AdminMethod<Empty, typeof dwcp.AdminPageLink>;
  readonly recovery: AdminMethod<typeof dwcp.AdminRecoveryJson, typeof dwcp.AdminRecoveryJson>;
  readonly backup: AdminMethod<Empty, typeof dwcp.AdminBackupPart>;
  readonly restore: AdminMethod<typeof dwcp.AdminBackupPart, typeof dwcp.AdminRecoveryJson>;
  readonly rollout: AdminMethod<typeof dwcp.AdminRolloutOrder, typeof dwcp.AdminFlags>;
}

export const adminMethods: AdminMethods = {
  status: method('Status', dwcp.AdminEmpty, dwcp.AdminStatus),
  listGuests: method('ListGuests', dwcp.AdminEmpty, dwcp.AdminGuests),
  listMigrations: method('ListMigrations', dwcp.AdminEmpty, dwcp.AdminMigrations),
  migrate: method('Migrate', dwcp.AdminMigrateRequest, dwcp.AdminMigrateEvent, true),
  migrateHeld: method('MigrateHeld', dwcp.AdminMigrateRequest, dwcp.AdminMigrateEvent, true),
  cutover: method('Cutover', dwcp.AdminCancelRequest, dwcp.AdminMigrateEvent, true),
  checkMove: method('CheckMove', dwcp.AdminMigrateRequest, dwcp.AdminMoveCheck),
  cancel: method('Cancel', dwcp.AdminCancelRequest, dwcp.AdminEmpty),
  claim: method('Claim', dwcp.AdminClaimRequest, dwcp.AdminClaimReply),
  setMaxBandwidth: method('SetMaxBandwidth', dwcp.AdminSetMaxBandwidthRequest, dwcp.AdminEmpty),
  limitMigration: method('LimitMigration', dwcp.AdminLimitMigrationRequest, dwcp.AdminEmpty),
  setLinkMode: method('SetLinkMode', dwcp.AdminSetLinkModeRequest, dwcp.AdminEmpty),
  listGroup: method('ListGroup', dwcp.AdminEmpty, dwcp.AdminGroupMembers),
  joinGroup: method('JoinGroup', dwcp.AdminJoinGroupRequest, dwcp.AdminGroupMembers),
  changeGroup: method('ChangeGroup', dwcp.AdminChangeGroupRequest, dwcp.AdminGroupMembers),
  startGuest: method('StartGuest', dwcp.AdminStartGuestRequest, dwcp.AdminGuest),
  releaseGuest: method('ReleaseGuest', dwcp.AdminReleaseRequest, dwcp.AdminEmpty),
  proposePlan: method('ProposePlan', dwcp.AdminPlanGoal, dwcp.AdminPlan),
  proposeHeldPlan: method('ProposeHeldPlan', dwcp.AdminPlanGoal, dwcp.AdminPlan),
  cutoverPlan: method('CutoverPlan', dwcp.AdminPlanId, dwcp.AdminPlan),
  runPlan: method('RunPlan', dwcp.AdminPlanId, dwcp.AdminPlan),
  stopPlan: method('StopPlan', dwcp.AdminPlanId, dwcp.AdminPlan),
  listPlans: method('ListPlans', dwcp.AdminEmpty, dwcp.AdminPlans),
  listMoves: method('ListMoves', dwcp.AdminEmpty, dwcp.AdminMoves),
  explainVm: method('ExplainVm', dwcp.AdminVmName, dwcp.AdminVerdicts),
  defineVm: method('DefineVm', dwcp.AdminVmRequest, dwcp.AdminEmpty),
  defineAutostartVm: method('DefineAutostartVm', dwcp.AdminVmRequest, dwcp.AdminEmpty),
  listClusterVms: method('ListClusterVms', dwcp.AdminEmpty, dwcp.AdminDefinedVms),
  prepareShutdown: method('PrepareShutdown', dwcp.AdminShutdownRequest, dwcp.AdminShutdownProgress),
  setDrained: method('SetDrained', dwcp.AdminDrainRequest, dwcp.AdminEmpty),
  listDefinedVms: method('ListDefinedVms', dwcp.AdminEmpty, dwcp.AdminDefinedVms),
  listLocalDomains: method('ListLocalDomains', dwcp.AdminEmpty, dwcp.AdminLocalDomains),
  adoptDomain: method('AdoptDomain', dwcp.AdminAdoptDomainRequest, dwcp.AdminAdoptDomainReply),
  startVm: method('StartVm', dwcp.AdminVmRequest, dwcp.AdminVmPlace),
  stopVm: method('StopVm', dwcp.AdminVmRequest, dwcp.AdminVmPlace),
  setVmRules: method('SetVmRules', dwcp.AdminVmRules, dwcp.AdminEmpty),
  listVmRules: method('ListVmRules', dwcp.AdminEmpty, dwcp.AdminVmRulesList),
  listForecasts: method('ListForecasts', dwcp.AdminEmpty, dwcp.AdminForecasts),
  openPage: method('OpenPage', dwcp.AdminEmpty, dwcp.AdminPageLink),
  recovery: method('OrderRecovery', dwcp.AdminRecoveryJson, dwcp.AdminRecoveryJson),
  backup: method('Backup', dwcp.AdminEmpty, dwcp.AdminBackupPart, true),
  restore: {
    ...method('Restore', dwcp.AdminBackupPart, dwcp.AdminRecoveryJson),
    requestStream: true,
  },
  rollout: method('OrderRollout', dwcp.AdminRolloutOrder, dwcp.AdminFlags),
};

function method<Q extends MessageClass, A extends MessageClass>(
  name: string,
  request: Q,
  answer: A,
  responseStream = false,
): AdminMethod<Q, A> {
  return {
    path: `/dwcp.Admin/${name}`,
    requestStream: false,
    responseStream,
    requestSerialize: (message) => Buffer.from(request.encode(message as never).finish()),
    requestDeserialize: (bytes) => request.decode(bytes) as ReturnType<Q['decode']>,
    responseSerialize: (message) => Buffer.from(answer.encode(message as never).finish()),
    responseDeserialize: (bytes) => answer.decode(bytes) as ReturnType<A['decode']>,
  };
}
