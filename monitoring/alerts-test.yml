# promtool test rules monitoring/alerts-test.yml. Each alert fires once its time is over, is silent just before, and stays silent
# in the healthy group at the end.
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - interval: 1m
    input_series:
      - { series: 'dwcp_failover_suspended{job="dwcp",instance="a"}', values: '1x130' }
    alert_rule_test:
      - { eval_time: 119m, alertname: DwcpFailoverSuspended }
      - eval_time: 121m
        alertname: DwcpFailoverSuspended
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: Failover has been suspended for two hours, so no VM would fail over.
              description: 'If the work is done, run "dwcp failover resume" on any host.'
  - interval: 30s
    input_series:
      - { series: 'dwcp_vm_survives_host{job="dwcp",instance="a",guest="db",protected="true"}', values: '1 0x20' }
      - { series: 'dwcp_vm_survives_host{job="dwcp",instance="a",guest="web",protected="false"}', values: '0x20' }
    alert_rule_test:
      - { eval_time: 4m, alertname: DwcpProtectedVmAtRisk }
      - eval_time: 7m
        alertname: DwcpProtectedVmAtRisk
        exp_alerts:
          - exp_labels: { severity: warning, job: dwcp, instance: a, guest: db, protected: 'true' }
            exp_annotations:
              summary: db is protected, but would not survive a.
              description: 'Run "dwcp status" on any host: it says why.'
  - interval: 30s
    input_series:
      - { series: 'dwcp_vm_problem{job="dwcp",instance="a",guest="db",cause="ioError"}', values: '1x20' }
      - { series: 'dwcp_vm_problem{job="dwcp",instance="b",guest="db",cause="ioError"}', values: '1x20' }
      - { series: 'dwcp_vm_problem{job="dwcp",instance="a",guest="web",cause="waiting"}', values: '1x20' }
    alert_rule_test:
      - { eval_time: 30s, alertname: DwcpVmProblem }
      - eval_time: 2m
        alertname: DwcpVmProblem
        exp_alerts:
          - exp_labels: { severity: critical, guest: db, cause: ioError }
            exp_annotations:
              summary: db does not do what was asked (ioError).
              description: 'Run "dwcp vm list --all" on any host: it gives the reason and the way out.'
  - interval: 30s
    input_series:
      - { series: 'dwcp_vms_waiting{job="dwcp",instance="a"}', values: '0 2x20' }
    alert_rule_test:
      - { eval_time: 5m, alertname: DwcpVmsWaiting }
      - eval_time: 6m
        alertname: DwcpVmsWaiting
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: 2 VMs should run, and do not.
              description: 'Run "dwcp vm list --all" on any host: it says what each waits for.'
  - interval: 30s
    input_series:
      - { series: 'dwcp_group_has_leader{job="dwcp",instance="a"}', values: '1 0x20' }
      - { series: 'dwcp_group_has_leader{job="dwcp",instance="b"}', values: '1 0x20' }
    alert_rule_test:
      - { eval_time: 1m, alertname: DwcpNoLeader }
      - eval_time: 2m
        alertname: DwcpNoLeader
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: No host knows a leader, so no VM can start or migrate. Protected VMs pause.
              description: 'Run "dwcp status" on any host: it names the unreachable hosts. See "No quorum" in docs/how-to/recovery.md.'
  - interval: 30s
    input_series:
      - { series: 'dwcp_group_is_leader{job="dwcp",instance="a"}', values: '1x20' }
      - { series: 'dwcp_group_is_leader{job="dwcp",instance="b"}', values: '0 1x20' }
    alert_rule_test:
      - { eval_time: 1m, alertname: DwcpTwoLeaders }
      - eval_time: 2m
        alertname: DwcpTwoLeaders
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: 2 hosts claim to be the leader.
              description: 'Compare "dwcp status" of the hosts: are they configured with the same group.voters?'
  - interval: 30s
    input_series:
      - { series: 'dwcp_guest_epoch{job="dwcp",instance="a",guest="vm1"}', values: '1x20' }
      - { series: 'dwcp_guest_epoch{job="dwcp",instance="b",guest="vm1"}', values: '_ 2x20' }
      - { series: 'dwcp_guest_epoch{job="dwcp",instance="b",guest="vm2"}', values: '2x20' }
    alert_rule_test:
      - { eval_time: 1m, alertname: DwcpTwoOwners }
      - eval_time: 2m
        alertname: DwcpTwoOwners
        exp_alerts:
          - exp_labels: { severity: critical, guest: vm1 }
            exp_annotations:
              summary: VM vm1 is on 2 hosts.
              description: 'Run "dwcp vm list" on each of them: at most one may be running. Do not claim the VM until you know which.'
  - interval: 30s
    input_series:
      - { series: 'up{job="dwcp",instance="a"}', values: '1 0x20' }
      - { series: 'up{job="dwcp",instance="b"}', values: '1x20' }
      - { series: 'up{job="dwcp",instance="c"}', values: '1x8 0x20' }
    alert_rule_test:
      - { eval_time: 2m, alertname: DwcpAgentSilent }
      - eval_time: 3m
        alertname: DwcpAgentSilent
        exp_alerts:
          - exp_labels: { severity: warning, job: dwcp, instance: a }
            exp_annotations:
              summary: The agent a is unreachable. Its VMs cannot migrate, and protected ones may fail over.
              description: 'Look at its log: journalctl -u dwcp. See docs/how-to/recovery.md.'
      - { eval_time: 6m, alertname: DwcpMajoritySilent }
      - eval_time: 7m
        alertname: DwcpMajoritySilent
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: '2 agents are unreachable, more than half of the cluster.'
              description: 'No VM can start or migrate until a quorum is back. See "No quorum" in docs/how-to/recovery.md.'
  - interval: 30s
    input_series:
      - { series: 'dwcp_group_term{job="dwcp",instance="a"}', values: '1 2 3 4 5x40' }
    alert_rule_test:
      - { eval_time: 6m, alertname: DwcpLeaderUnstable }
      - eval_time: 8m
        alertname: DwcpLeaderUnstable
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: The cluster changed its leader or term 4 times in 15 minutes.
              description: 'A slow disk or CPU may be delaying heartbeats. Run "dwcp doctor" on each, or raise group.electionMs.'
  - interval: 30s
    input_series:
      - { series: 'dwcp_group_commit_index{job="dwcp",instance="a"}', values: '5000x40' }
      - { series: 'dwcp_group_applied_index{job="dwcp",instance="a"}', values: '5000 3000x40' }
    alert_rule_test:
      - { eval_time: 5m, alertname: DwcpApplyLag }
      - eval_time: 6m
        alertname: DwcpApplyLag
        exp_alerts:
          - exp_labels: { severity: warning, job: dwcp, instance: a }
            exp_annotations:
              summary: a is 2000 entries behind the log.
              description: 'Its disk or processor is too slow. Run "dwcp doctor" there.'
  - interval: 30s
    input_series:
      - { series: 'dwcp_migration_dirty_bytes_per_second{job="dwcp",instance="a",migration="m",guest="vm1"}', values: '10 95x20' }
      - { series: 'dwcp_migration_goodput_bytes_per_second{job="dwcp",instance="a",migration="m",guest="vm1"}', values: '100x20' }
    alert_rule_test:
      - { eval_time: 2m, alertname: DwcpMoveNotConverging }
      - eval_time: 3m
        alertname: DwcpMoveNotConverging
        exp_alerts:
          - exp_labels: { severity: warning, job: dwcp, instance: a, migration: m, guest: vm1 }
            exp_annotations:
              summary: VM vm1 writes memory faster than its migration can copy it.
              description: 'Run "dwcp migrations" at a. More bandwidth or --max-downtime-ceiling can help: see "dwcp migrate --help".'
  - interval: 30s
    input_series:
      - { series: 'dwcp_link_connected{job="dwcp",instance="a",peer="b"}', values: '1 0x20' }
      - { series: 'dwcp_link_connected{job="dwcp",instance="a",peer="c"}', values: '1x20' }
    alert_rule_test:
      - { eval_time: 2m, alertname: DwcpLinkDown }
      - eval_time: 3m
        alertname: DwcpLinkDown
        exp_alerts:
          - exp_labels: { severity: warning, job: dwcp, instance: a, peer: b }
            exp_annotations:
              summary: a cannot reach b.
              description: 'Run "dwcp status" there: it says why.'
  - interval: 30s
    input_series:
      - { series: 'dwcp_link_connected{job="dwcp",instance="a",peer="b"}', values: '1x20' }
      - { series: 'dwcp_link_connected{job="dwcp",instance="a",peer="c"}', values: '1x20' }
      - { series: 'dwcp_link_problem{job="dwcp",instance="a",peer="b",code="c"}', values: '_ 1x20' }
    alert_rule_test:
      - { eval_time: 2m, alertname: DwcpNoDataConnection }
      - eval_time: 3m
        alertname: DwcpNoDataConnection
        exp_alerts:
          - exp_labels: { severity: warning, job: dwcp, instance: a, peer: b }
            exp_annotations:
              summary: No VM can migrate between a and b.
              description: 'Run "dwcp status" there: it names the port to open.'
  - interval: 30s
    input_series:
      - { series: 'dwcp_hosts_short_of_space{job="dwcp",instance="a",level="low"}', values: '0 1x20' }
      - { series: 'dwcp_hosts_short_of_space{job="dwcp",instance="a",level="full"}', values: '0x20' }
    alert_rule_test:
      - { eval_time: 1m, alertname: DwcpDiskFilling }
      - eval_time: 2m
        alertname: DwcpDiskFilling
        exp_alerts:
          - exp_labels: { severity: warning, level: low }
            exp_annotations:
              summary: The disk of a data directory is running out of space (low).
              description: 'Run "dwcp status" on any host: it says where. Free some space there.'
  - interval: 30s
    input_series:
      - { series: 'dwcp_link_forged_frames_total{job="dwcp",instance="a",peer="b"}', values: '0x5 3x40' }
    alert_rule_test:
      - { eval_time: 150s, alertname: DwcpForgedFrames }
      - eval_time: 3m
        alertname: DwcpForgedFrames
        exp_alerts:
          - exp_labels: { severity: critical, job: dwcp, instance: a, peer: b }
            exp_annotations:
              summary: Frames failed authentication between a and b.
              description: The frames were rejected. Check that network for tampering.
      - { eval_time: 15m, alertname: DwcpForgedFrames }
  - interval: 30s
    input_series:
      - { series: 'dwcp_anomalies_total{job="dwcp",instance="a",peer="b",signal="stopped_ms",direction="worse"}', values: '0x60 2 3' }
      - { series: 'dwcp_flag_on{job="dwcp",instance="a",flag="encoding-v3",rollout="rolledBack"}', values: '0x9' }
    alert_rule_test:
      - { eval_time: 30m30s, alertname: DwcpUnusuallySlow }
      - eval_time: 31m
        alertname: DwcpUnusuallySlow
        exp_alerts:
          - exp_labels: { severity: warning, job: dwcp, instance: a, peer: b, signal: stopped_ms, direction: worse }
            exp_annotations:
              summary: stopped_ms from a to b is far worse than usual.
              description: 'The log of the agent has the values. See "Anomalies" in docs/how-to/monitoring.md.'
      - { eval_time: 30s, alertname: DwcpRolloutStopped }
      - eval_time: 1m
        alertname: DwcpRolloutStopped
        exp_alerts:
          - exp_labels: { severity: warning, flag: encoding-v3, rollout: rolledBack }
            exp_annotations:
              summary: The rollout of encoding-v3 is rolledBack.
              description: 'Run "dwcp rollout status" for the evidence, then resume or abort. See docs/how-to/rollout.md.'
  - interval: 30s
    input_series:
      - { series: 'dwcp_host_convicted{job="dwcp",instance="a",host="c"}', values: '0 1x20' }
      - { series: 'dwcp_group_convicted_voters{job="dwcp",instance="a"}', values: '1 2x20' }
      - { series: 'dwcp_group_tolerated_liars{job="dwcp",instance="a"}', values: '1x20' }
      - { series: 'dwcp_host_suspicion{job="dwcp",instance="a",host="b"}', values: '3x20' }
      - { series: 'dwcp_group_stuck{job="dwcp",instance="a"}', values: '1x20' }
      - { series: 'dwcp_group_state_mismatches{job="dwcp",instance="a"}', values: '0 1x20' }
      - { series: 'dwcp_group_outvoted{job="dwcp",instance="a"}', values: '0x20' }
      - { series: 'dwcp_plan_left_vms{job="dwcp",instance="a",plan="p1",goal="evacuate"}', values: '_ 2x130' }
      - { series: 'dwcp_link_forecast_bytes_per_second{job="dwcp",instance="a",peer="b",estimate="expected"}', values: '100x59 40x40' }
    alert_rule_test:
      - { eval_time: 0s, alertname: DwcpHostConvicted }
      - eval_time: 30s
        alertname: DwcpHostConvicted
        exp_alerts:
          - exp_labels: { severity: critical, host: c }
            exp_annotations:
              summary: 'c provably lied to the cluster.'
              description: 'Run "dwcp evidence list", then replace the host. See docs/how-to/untrusted-hosts.md.'
      - { eval_time: 0s, alertname: DwcpTooManyLiars }
      - eval_time: 30s
        alertname: DwcpTooManyLiars
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: 'More voters are convicted than the cluster tolerates, so its log cannot be trusted.'
              description: 'Run "dwcp evidence list". Migrate no VM until the convicted hosts are replaced. See "Guarantees" in docs/how-to/untrusted-hosts.md.'
      - { eval_time: 4m30s, alertname: DwcpHostSuspected }
      - eval_time: 5m
        alertname: DwcpHostSuspected
        exp_alerts:
          - exp_labels: { severity: warning, host: b }
            exp_annotations:
              summary: 'b is repeatedly suspected of lying, without proof.'
              description: 'Run "dwcp status" for the reason. See "Suspicion and quarantine" in docs/how-to/untrusted-hosts.md.'
      - { eval_time: 30s, alertname: DwcpGroupStuck }
      - eval_time: 1m
        alertname: DwcpGroupStuck
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: 'Every voter has been PBFT primary, and none made progress.'
              description: 'Run "dwcp status" to see how far the last view change got. See "A stuck cluster" in docs/how-to/untrusted-hosts.md.'
      - { eval_time: 0s, alertname: DwcpStateDiffers }
      - eval_time: 30s
        alertname: DwcpStateDiffers
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: 'Two hosts hold different states at the same index of the log.'
              description: 'Run "dwcp status" to see which. See "A host whose state differs" in docs/how-to/recovery.md.'
      - { eval_time: 0s, alertname: DwcpPlanLeftVms }
      - { eval_time: 61m, alertname: DwcpPlanLeftVms }
      - eval_time: 30s
        alertname: DwcpPlanLeftVms
        exp_alerts:
          - exp_labels: { severity: warning, job: dwcp, instance: a, plan: p1, goal: evacuate }
            exp_annotations:
              summary: 'Plan p1 (evacuate) left VMs behind within the last hour.'
              description: 'Run "dwcp plan list --json" at a for the reasons. See docs/how-to/placement.md.'
      - { eval_time: 44m30s, alertname: DwcpForecastFell }
      - eval_time: 45m
        alertname: DwcpForecastFell
        exp_alerts:
          - exp_labels: { severity: warning, job: dwcp, instance: a, peer: b, estimate: expected }
            exp_annotations:
              summary: 'The link from a to b is forecast at under half of its usual rate.'
              description: 'Run "dwcp forecast" there. Plans will take longer: see "Durations and deadlines" in docs/how-to/placement.md.'
  - interval: 1m
    input_series:
      - { series: 'dwcp_fence_agents_failing{job="dwcp",instance="a"}', values: '0 2x20' }
    alert_rule_test:
      - { eval_time: 15m, alertname: DwcpFenceAgentFailing }
      - eval_time: 17m
        alertname: DwcpFenceAgentFailing
        exp_alerts:
          - exp_labels: { severity: warning, job: dwcp, instance: a }
            exp_annotations:
              summary: 'a cannot fence 2 hosts, so their VMs may not fail over.'
              description: 'Run "dwcp status" there: it names the hosts and the errors. See docs/how-to/failover.md.'
  # The CRL expires 30 days and 10 minutes after the start.
  - interval: 1m
    input_series:
      - { series: 'dwcp_identity_expiry_timestamp_seconds{job="dwcp",instance="a",credential="crl"}', values: '2592600x20' }
    alert_rule_test:
      - { eval_time: 9m, alertname: DwcpCredentialExpires }
      - eval_time: 12m
        alertname: DwcpCredentialExpires
        exp_alerts:
          - exp_labels: { severity: warning, job: dwcp, instance: a, credential: crl }
            exp_annotations:
              summary: 'The crl of a expires within 30 days, or has expired.'
              description: 'Run "dwcp status" there for the remedy. See docs/how-to/certificates.md.'
  # A healthy group of two, with a move that catches up.
  - interval: 30s
    input_series:
      - { series: 'up{job="dwcp",instance="a"}', values: '1x40' }
      - { series: 'up{job="dwcp",instance="b"}', values: '1x40' }
      - { series: 'dwcp_group_has_leader{job="dwcp",instance="a"}', values: '1x40' }
      - { series: 'dwcp_group_is_leader{job="dwcp",instance="a"}', values: '1x40' }
      - { series: 'dwcp_group_is_leader{job="dwcp",instance="b"}', values: '0x40' }
      - { series: 'dwcp_guest_epoch{job="dwcp",instance="a",guest="vm1"}', values: '1x40' }
      - { series: 'dwcp_group_term{job="dwcp",instance="a"}', values: '1x40' }
      - { series: 'dwcp_group_commit_index{job="dwcp",instance="a"}', values: '0+9x40' }
      - { series: 'dwcp_group_applied_index{job="dwcp",instance="a"}', values: '0+9x40' }
      - { series: 'dwcp_migration_dirty_bytes_per_second{job="dwcp",instance="a",migration="m",guest="vm1"}', values: '50x40' }
      - { series: 'dwcp_migration_goodput_bytes_per_second{job="dwcp",instance="a",migration="m",guest="vm1"}', values: '100x40' }
      - { series: 'dwcp_link_connected{job="dwcp",instance="a",peer="b"}', values: '1x40' }
      - { series: 'dwcp_link_forged_frames_total{job="dwcp",instance="a",peer="b"}', values: '0x40' }
      - { series: 'dwcp_anomalies_total{job="dwcp",instance="a",peer="b",signal="stopped_ms",direction="better"}', values: '0+1x40' }
      - { series: 'dwcp_flag_on{job="dwcp",instance="a",flag="encoding-v3",rollout="soaking"}', values: '1x40' }
      - { series: 'dwcp_host_convicted{job="dwcp",instance="a",host="c"}', values: '0x40' }
      - { series: 'dwcp_group_convicted_voters{job="dwcp",instance="a"}', values: '0x40' }
      - { series: 'dwcp_group_tolerated_liars{job="dwcp",instance="a"}', values: '1x40' }
      - { series: 'dwcp_host_suspicion{job="dwcp",instance="a",host="b"}', values: '1x40' }
      - { series: 'dwcp_group_stuck{job="dwcp",instance="a"}', values: '0x40' }
      - { series: 'dwcp_fence_agents_failing{job="dwcp",instance="a"}', values: '0x40' }
      - { series: 'dwcp_plan_left_vms{job="dwcp",instance="a",plan="p1",goal="evacuate"}', values: '0x40' }
      - { series: 'dwcp_link_forecast_bytes_per_second{job="dwcp",instance="a",peer="b",estimate="expected"}', values: '100-1x40' }
    promql_expr_test:
      - { expr: 'count(ALERTS)', eval_time: 20m }
