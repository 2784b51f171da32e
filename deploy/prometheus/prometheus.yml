# Replace the addresses with yours. Alerts and dashboards need these names of the jobs.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: dm_master
    static_configs:
      - targets: ["master1:8261", "master2:8261", "master3:8261"]
  - job_name: dm_worker
    static_configs:
      - targets: ["worker1:8262", "worker2:8262"]
  - job_name: dm_proxy
    static_configs:
      # The --status-addr of each dm-proxy, such as "app1:8273".
      - targets: []
