# When the alerts fire, and what they say. `make monitoring` runs this file with `promtool test rules`.
rule_files: [../../deploy/prometheus/alerts.yml]
evaluation_interval: 1m
tests:
  # A reverse task that stays behind or broken, also across a change of the leader.
  - interval: 1m
    input_series:
      - {series: 'dm_master_reverse_task_state{task="current", instance="m1"}', values: '0+0x10'}
      - {series: 'dm_master_reverse_task_state{task="burst", instance="m1"}', values: '1+0x3 0+0x6'}
      - {series: 'dm_master_reverse_task_state{task="slow", instance="m1"}', values: '1+0x10'}
      - {series: 'dm_master_reverse_task_state{task="wiki", instance="m1"}', values: '2+0x2 stale'}
      - {series: 'dm_master_reverse_task_state{task="wiki", instance="m2"}', values: '_ _ _ 2+0x7'}
    alert_rule_test:
      - {eval_time: 4m, alertname: DM_reverse_task_unhealthy, exp_alerts: []}
      - eval_time: 5m
        alertname: DM_reverse_task_unhealthy
        exp_alerts:
          - exp_labels: {level: critical, task: slow}
            exp_annotations:
              summary: "Task slow: reverse replication is behind, so the former source lacks writes. See `dmctl cutover status slow`."
          - exp_labels: {level: critical, task: wiki}
            exp_annotations:
              summary: "Task wiki: reverse replication is broken, so the former source lacks writes. See `dmctl cutover status wiki`."
