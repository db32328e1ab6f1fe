# Alerts for Prometheus, which scrapes every agent as job "dwcp". Load the file with rule_files. Thresholds are a start: tune them.
# alerts-test.yml tries each one with promtool; npm test does.
groups:
  - name: dwcp
    rules:
      - alert: DwcpNoLeader
        expr: max(dwcp_group_has_leader{job="dwcp"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No host knows a leader, so no VM can start or migrate. Protected VMs pause.
          description: 'Run "dwcp status" on any host: it names the unreachable hosts. See "No quorum" in docs/how-to/recovery.md.'
      - alert: DwcpVmsWaiting
        expr: max(dwcp_vms_waiting{job="dwcp"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: '{{ $value }} VMs should run, and do not.'
          description: 'Run "dwcp vm list --all" on any host: it says what each waits for.'
      - alert: DwcpFenceAgentFailing
        expr: dwcp_fence_agents_failing{job="dwcp"} > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} cannot fence {{ $value }} hosts, so their VMs may not fail over.'
          description: 'Run "dwcp status" there: it names the hosts and the errors. See docs/how-to/failover.md.'
      - alert: DwcpVmProblem
        expr: max by (guest, cause) (dwcp_vm_problem{job="dwcp",cause!="waiting"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.guest }} does not do what was asked ({{ $labels.cause }}).'
          description: 'Run "dwcp vm list --all" on any host: it gives the reason and the way out.'
      - alert: DwcpProtectedVmAtRisk
        expr: dwcp_vm_survives_host{job="dwcp",protected="true"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.guest }} is protected, but would not survive {{ $labels.instance }}.'
          description: 'Run "dwcp status" on any host: it says why.'
      - alert: DwcpFailoverSuspended
        expr: max(dwcp_failover_suspended{job="dwcp"}) > 0
        for: 2h
        labels: { severity: warning }
        annotations:
          summary: Failover has been suspended for two hours, so no VM would fail over.
          description: 'If the work is done, run "dwcp failover resume" on any host.'
      - alert: DwcpTwoLeaders
        expr: sum(dwcp_group_is_leader{job="dwcp"}) > 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $value }} hosts claim to be the leader.'
          description: 'Compare "dwcp status" of the hosts: are they configured with the same group.voters?'
      - alert: DwcpTwoOwners
        expr: count by (guest) (dwcp_guest_epoch{job="dwcp"}) > 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'VM {{ $labels.guest }} is on {{ $value }} hosts.'
          description: 'Run "dwcp vm list" on each of them: at most one may be running. Do not claim the VM until you know which.'
      - alert: DwcpAgentSilent
        expr: up{job="dwcp"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'The agent {{ $labels.instance }} is unreachable. Its VMs cannot migrate, and protected ones may fail over.'
          description: 'Look at its log: journalctl -u dwcp. See docs/how-to/recovery.md.'
      - alert: DwcpMajoritySilent
        expr: count(up{job="dwcp"} == 0) > count(up{job="dwcp"}) / 2
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: '{{ $value }} agents are unreachable, more than half of the cluster.'
          description: 'No VM can start or migrate until a quorum is back. See "No quorum" in docs/how-to/recovery.md.'
      - alert: DwcpLeaderUnstable
        expr: max(changes(dwcp_group_term{job="dwcp"}[15m])) >= 4
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The cluster changed its leader or term {{ $value }} times in 15 minutes.
          description: 'A slow disk or CPU may be delaying heartbeats. Run "dwcp doctor" on each, or raise group.electionMs.'
      - alert: DwcpApplyLag
        expr: dwcp_group_commit_index{job="dwcp"} - dwcp_group_applied_index{job="dwcp"} > 1000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} is {{ $value }} entries behind the log.'
          description: 'Its disk or processor is too slow. Run "dwcp doctor" there.'
      - alert: DwcpMoveNotConverging
        expr: dwcp_migration_dirty_bytes_per_second{job="dwcp"} > 0.9 * dwcp_migration_goodput_bytes_per_second{job="dwcp"}
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'VM {{ $labels.guest }} writes memory faster than its migration can copy it.'
          description: 'Run "dwcp migrations" at {{ $labels.instance }}. More bandwidth or --max-downtime-ceiling can help: see "dwcp migrate --help".'
      - alert: DwcpLinkDown
        expr: dwcp_link_connected{job="dwcp"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} cannot reach {{ $labels.peer }}.'
          description: 'Run "dwcp status" there: it says why.'
      - alert: DwcpNoDataConnection
        expr: dwcp_link_connected{job="dwcp"} == 1 and on (instance, peer) dwcp_link_problem{job="dwcp"}
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'No VM can migrate between {{ $labels.instance }} and {{ $labels.peer }}.'
          description: 'Run "dwcp status" there: it names the port to open.'
      - alert: DwcpDiskFilling
        expr: max by (level) (dwcp_hosts_short_of_space{job="dwcp"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The disk of a data directory is running out of space ({{ $labels.level }}).'
          description: 'Run "dwcp status" on any host: it says where. Free some space there.'
      - alert: DwcpForgedFrames
        expr: increase(dwcp_link_forged_frames_total{job="dwcp"}[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: 'Frames failed authentication between {{ $labels.instance }} and {{ $labels.peer }}.'
          description: 'The frames were rejected. Check that network for tampering.'
      - alert: DwcpUnusuallySlow
        expr: increase(dwcp_anomalies_total{job="dwcp",direction="worse"}[30m]) >= 3
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.signal }} from {{ $labels.instance }} to {{ $labels.peer }} is far worse than usual.'
          description: 'The log of the agent has the values. See "Anomalies" in docs/how-to/monitoring.md.'
      - alert: DwcpRolloutStopped
        expr: count by (flag, rollout) (dwcp_flag_on{job="dwcp",rollout=~"paused|rolledBack"})
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The rollout of {{ $labels.flag }} is {{ $labels.rollout }}.'
          description: 'Run "dwcp rollout status" for the evidence, then resume or abort. See docs/how-to/rollout.md.'
      - alert: DwcpHostConvicted
        expr: max by (host) (dwcp_host_convicted{job="dwcp"}) == 1
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.host }} provably lied to the cluster.'
          description: 'Run "dwcp evidence list", then replace the host. See docs/how-to/untrusted-hosts.md.'
      - alert: DwcpTooManyLiars
        expr: count(dwcp_group_convicted_voters{job="dwcp"} > dwcp_group_tolerated_liars{job="dwcp"})
        labels: { severity: critical }
        annotations:
          summary: 'More voters are convicted than the cluster tolerates, so its log cannot be trusted.'
          description: 'Run "dwcp evidence list". Migrate no VM until the convicted hosts are replaced. See "Guarantees" in docs/how-to/untrusted-hosts.md.'
      - alert: DwcpHostSuspected
        expr: max by (host) (dwcp_host_suspicion{job="dwcp"}) >= 3
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.host }} is repeatedly suspected of lying, without proof.'
          description: 'Run "dwcp status" for the reason. See "Suspicion and quarantine" in docs/how-to/untrusted-hosts.md.'
      - alert: DwcpGroupStuck
        expr: max(dwcp_group_stuck{job="dwcp"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Every voter has been PBFT primary, and none made progress.'
          description: 'Run "dwcp status" to see how far the last view change got. See "A stuck cluster" in docs/how-to/untrusted-hosts.md.'
      - alert: DwcpStateDiffers
        expr: max(dwcp_group_state_mismatches{job="dwcp"} + dwcp_group_outvoted{job="dwcp"}) > 0
        labels: { severity: critical }
        annotations:
          summary: 'Two hosts hold different states at the same index of the log.'
          description: 'Run "dwcp status" to see which. See "A host whose state differs" in docs/how-to/recovery.md.'
      - alert: DwcpCredentialExpires
        expr: dwcp_identity_expiry_timestamp_seconds{job="dwcp"} - time() < 30 * 86400
        labels: { severity: warning }
        annotations:
          summary: 'The {{ $labels.credential }} of {{ $labels.instance }} expires within 30 days, or has expired.'
          description: 'Run "dwcp status" there for the remedy. See docs/how-to/certificates.md.'
      - alert: DwcpPlanLeftVms
        expr: dwcp_plan_left_vms{job="dwcp"} > 0 unless dwcp_plan_left_vms{job="dwcp"} offset 1h
        labels: { severity: warning }
        annotations:
          summary: 'Plan {{ $labels.plan }} ({{ $labels.goal }}) left VMs behind within the last hour.'
          description: 'Run "dwcp plan list --json" at {{ $labels.instance }} for the reasons. See docs/how-to/placement.md.'
      - alert: DwcpForecastFell
        expr: dwcp_link_forecast_bytes_per_second{job="dwcp",estimate="expected"} < 0.5 * quantile_over_time(0.5, dwcp_link_forecast_bytes_per_second{job="dwcp",estimate="expected"}[1d])
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'The link from {{ $labels.instance }} to {{ $labels.peer }} is forecast at under half of its usual rate.'
          description: 'Run "dwcp forecast" there. Plans will take longer: see "Durations and deadlines" in docs/how-to/placement.md.'
