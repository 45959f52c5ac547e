rule_files: [RULES]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'peerupgrade_blocker_age_seconds{job="blue",code="older_version"}', values: "3000+60x60"}
      - {series: 'peerupgrade_blocker_age_seconds{job="blue",code="soaking"}', values: "9000+60x60"}
      - {series: 'peerupgrade_node_master{job="blue",instance="n1"}', values: "1x10 0x50"}
      - {series: 'peerupgrade_node_master{job="blue",instance="n2"}', values: "0x60"}
      - {series: 'peerupgrade_node_ready{job="blue",instance="n1"}', values: "1x60"}
      - {series: 'peerupgrade_node_ready{job="blue",instance="n2"}', values: "0x60"}
    alert_rule_test:
      - {alertname: UpgradeWaits, eval_time: 10m}
      - alertname: UpgradeWaits
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: blue, code: older_version}
            exp_annotations:
              summary: "blue: the upgrade waits (older_version)"
              description: "For 1h 10m 0s. To see why, and what to do: peerupgrade why"
      - {alertname: NoSingleMaster, eval_time: 10m}
      - alertname: NoSingleMaster
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: blue}
            exp_annotations:
              summary: "blue has 0 masters"
              description: "No upgrade can finish. Check the store and the lock servers: peerupgrade doctor"
      - alertname: NodeDoesNotOperate
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: blue, instance: n2}
            exp_annotations:
              summary: "n2 does not operate"
              description: "To see why: peerupgrade why, on that node"
  - interval: 1m
    input_series: # one job moves to another node, and the other one ends for good
      - {series: 'peerupgrade_master_job_works{job="blue",instance="n1",name="sweep"}', values: "1x10 0x50"}
      - {series: 'peerupgrade_master_job_works{job="blue",instance="n2",name="sweep"}', values: "0x11 1x49"}
      - {series: 'peerupgrade_master_job_works{job="blue",instance="n1",name="mail"}', values: "1x10 0x50"}
    alert_rule_test:
      - {alertname: MasterJobDoesNotWork, eval_time: 12m}
      - alertname: MasterJobDoesNotWork
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: blue, name: mail}
            exp_annotations:
              summary: "blue: the master job mail keeps failing, or no node runs it"
              description: "To see why, and what to do: peerupgrade why"
  - interval: 1m
    input_series: # blue dies, and service discovery drops one of its targets; green lives
      - {series: 'peerupgrade_node_ready{job="blue",instance="n1"}', values: "1x10 stale"}
      - {series: 'peerupgrade_node_ready{job="blue",instance="n2"}', values: "0x10 stale"}
      - {series: 'up{job="blue",instance="n2"}', values: "1x10 0x50"}
      - {series: 'peerupgrade_node_ready{job="green",instance="n3"}', values: "1x60"}
      - {series: 'up{job="database",instance="db"}', values: "0x60"}
    alert_rule_test:
      - {alertname: AllAgentsDown, eval_time: 10m}
      - alertname: AllAgentsDown
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, job: blue}
            exp_annotations:
              summary: "no agent of blue answers"
              description: "Start the agents, or check that Prometheus reaches their /metrics"
      - alertname: AgentDown
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: blue, instance: n2}
            exp_annotations:
              summary: "the agent at n2 does not answer"
              description: "It blocks the next upgrade. Start it, or run: peerupgrade exclude"
  - interval: 1m
    input_series:
      - {series: 'up{job="blue",instance="n1"}', values: "0x60"}
    alert_rule_test:
      - alertname: AllAgentsDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "no agent of any cluster answers"
              description: "Start the agents, or check that Prometheus reaches their /metrics"
