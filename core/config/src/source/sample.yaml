# The name of this source in the cluster, at most 32 bytes.
source-id: "mysql-replica-01"

# Replicate by GTID set instead of by file and offset. MySQL needs gtid_mode=ON.
enable-gtid: true

# The upstream server. The password is plain text or what `dmctl encrypt` printed.
from:
  host: "127.0.0.1"
  port: 3306
  user: "root"
  password: ""
  # session:
  #   wait_timeout: 28800
  # security:
  #   ssl-ca: "/path/to/ca.pem"
  #   ssl-cert: "/path/to/cert.pem"
  #   ssl-key: "/path/to/key.pem"

# mysql or mariadb; empty: detected.
# flavor: ""

# The replica id shown to the upstream; 0: chosen at random.
# server-id: 0

# Keep a copy of the binlog, so that tasks can wait longer than the source retains it.
# enable-relay: true
# relay-dir: "s3://bucket/relay"

# How paused subtasks are resumed.
checker:
  check-enable: true
  backoff-rollback: 5m0s
  backoff-max: 5m0s

# Do names of schemas and tables differ by case?
case-sensitive: false

# Filters for all tasks on this source.
# filters:
#   - schema-pattern: "test_*"
#     table-pattern: "t_*"
#     events: ["truncate table", "drop table"]
#     sql-pattern: ["^DROP\\s+PROCEDURE"]
#     action: Ignore
