# Alerts for Prometheus: add this file to `rule_files`. They expect one job for each cluster.
groups:
  - name: peerupgrade
    rules:
      - alert: UpgradeWaits
        expr: max by (job, code) (peerupgrade_blocker_age_seconds{code!~"rollout|soaking|baking|converting|hold"}) > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the upgrade waits ({{ $labels.code }})"
          description: "For {{ $value | humanizeDuration }}. To see why, and what to do: peerupgrade why"

      - alert: HoldForgotten
        expr: max by (job, by) (peerupgrade_age_seconds{what="hold"}) > 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.by }} has held the acting version for a day"
          description: "If it is no longer needed: peerupgrade release --owner '{{ $labels.by }}'"

      - alert: NodeDoesNotOperate
        expr: peerupgrade_node_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not operate"
          description: "To see why: peerupgrade why, on that node"

      - alert: ProgramUnhealthy
        expr: peerupgrade_program_healthy == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "the program on {{ $labels.instance }} is not healthy"
          description: "peerupgrade members shows its last output"

      - alert: NoSingleMaster
        expr: sum by (job) (peerupgrade_node_master) != 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} masters"
          description: "No upgrade can finish. Check the store and the lock servers: peerupgrade doctor"

      - alert: MasterJobDoesNotWork
        expr: max by (job, name) (peerupgrade_master_job_works) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the master job {{ $labels.name }} keeps failing, or no node runs it"
          description: "To see why, and what to do: peerupgrade why"

      # A dead agent exports nothing, so none of the other alerts can fire for it.
      - alert: AgentDown
        expr: up == 0 and on (job, instance) last_over_time(peerupgrade_node_ready[1d])
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the agent at {{ $labels.instance }} does not answer"
          description: "It blocks the next upgrade. Start it, or run: peerupgrade exclude"

      # Service discovery drops dead targets, which then have no `up` either.
      - alert: AllAgentsDown
        expr: >-
          (group by (job) (last_over_time(peerupgrade_node_ready[1d])) unless on (job) peerupgrade_node_ready)
          or on () absent(peerupgrade_node_ready)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "no agent of {{ or $labels.job `any cluster` }} answers"
          description: "Start the agents, or check that Prometheus reaches their /metrics"

      - alert: StoreDoesNotAnswer
        expr: peerupgrade_store_answers == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "the store does not answer {{ $labels.instance }}"
          description: "Nodes go on at the acting version. Start the store, or check the network"

      - alert: StrangeGossip
        expr: sum by (job, instance, reason) (rate(peerupgrade_gossip_packets_refused_total[5m])) > 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses gossip packets ({{ $labels.reason }})"
          description: "Another node may have an old key, or belong to another cluster"
