# The demo's second task, whose application is moved through dm-proxy. ${…} is filled in by dm-demo.
name: "tickets"
task-mode: all

target-database:
  host: "127.0.0.1"
  port: ${PORT}
  user: "${USER}"
  password: "${PASSWORD}"

mysql-instances:
  - source-id: "source-1"
    block-allow-list: "tickets"
    validator-config-name: "continuous"

block-allow-list:
  tickets:
    do-dbs: ["tickets"]

validators:
  continuous:
    mode: full
