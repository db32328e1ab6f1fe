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
          summary: No host knows a leader, so no VM starts or moves. What runs goes on.
          description: 'Run "dwcp status" on any host: it names the hosts that are not heard. See "No majority" in docs/operating.md.'
      - alert: DwcpTwoLeaders
        expr: sum(dwcp_group_is_leader{job="dwcp"}) > 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $value }} hosts lead the group at a time.'
          description: 'Compare "dwcp status" of the hosts: are they configured with the same group.voters?'
      - alert: DwcpTwoOwners
        expr: count by (guest) (dwcp_guest_epoch{job="dwcp"}) > 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'VM {{ $labels.guest }} is on {{ $value }} hosts.'
          description: 'Run "dwcp vm list" on each of them: at most one may be running. Do not claim the VM before you know.'
      - alert: DwcpAgentSilent
        expr: up{job="dwcp"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'The agent {{ $labels.instance }} does not answer. Its VMs run on, but cannot move.'
          description: 'Look at its log: journalctl -u dwcp. See "When something fails" in docs/operating.md.'
      - alert: DwcpMajoritySilent
        expr: count(up{job="dwcp"} == 0) > count(up{job="dwcp"}) / 2
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: '{{ $value }} agents do not answer: more than half of them.'
          description: 'Nothing starts or moves until most are back. See "No majority" in docs/operating.md.'
      - alert: DwcpLeaderUnstable
        expr: max(changes(dwcp_group_term{job="dwcp"}[15m])) >= 4
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The group elected {{ $value }} times in a quarter of an hour.
          description: 'Hosts are kept waiting by their disk or processor. Run "dwcp doctor" on each, or raise group.electionMs.'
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
          summary: 'VM {{ $labels.guest }} writes faster than its move carries.'
          description: 'Run "dwcp migrations" at {{ $labels.instance }}. More bandwidth, throttling or a longer stop help: see "migrate" in docs/commands.md.'
      - alert: DwcpLinkDown
        expr: dwcp_link_connected{job="dwcp"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} does not reach {{ $labels.peer }}.'
          description: 'Run "dwcp status" there: it says why.'
      - alert: DwcpForgedFrames
        expr: increase(dwcp_link_forged_frames{job="dwcp"}[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: 'Somebody forges frames between {{ $labels.instance }} and {{ $labels.peer }}.'
          description: 'The frames were refused. Find out who is on that network.'
      - alert: DwcpUnusuallySlow
        expr: increase(dwcp_anomalies_total{job="dwcp",direction="worse"}[30m]) >= 3
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.signal }} from {{ $labels.instance }} to {{ $labels.peer }} is far worse than usual.'
          description: 'The log of the agent has the values. See "Anomalies" in docs/monitoring.md.'
      - alert: DwcpRolloutStopped
        expr: count by (flag, rollout) (dwcp_flag_on{job="dwcp",rollout=~"paused|rolledBack"})
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The roll-out of {{ $labels.flag }} is {{ $labels.rollout }}.'
          description: 'Run "dwcp rollout status" for the evidence, then resume or abort. See docs/rollout.md.'
