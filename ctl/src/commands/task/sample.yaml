# A task migrates databases from one or more sources into one target.
# Edit this file, check it with `dmctl check-task task.yaml`, and run `dmctl start-task task.yaml`.
# The reference of the task file in the manual describes every key.

# The name that other commands use, as in `dmctl query-status shop`.
name: shop

# One of: all (full copy, then binlog replication), full (copy only), incremental (replication only).
task-mode: all

# The TiDB, MySQL or MariaDB server to write to. DM creates missing databases and tables there.
target-database:
  host: "127.0.0.1"
  port: 4000
  user: "root"
  # Plain text, or the output of `dmctl encrypt`.
  password: ""

# One entry per source. Register each source first: see `dmctl operate-source --help`.
mysql-instances:
  - source-id: "mysql-replica-01"
    # These keys refer to the rules below by name.
    block-allow-list: shop-tables
    # route-rules: [merge-orders]
    # filter-rules: [keep-history]
    # Concurrent connections that read the full copy, and that apply the binlog.
    # mydumper-thread: 4
    # syncer-thread: 16

# The databases and tables to migrate. Names may contain the wildcards * and ?.
block-allow-list:
  shop-tables:
    do-dbs: ["shop"]
    # ignore-tables:
    #   - {db-name: "shop", tbl-name: "tmp_*"}

# Routes rename tables, or merge several into one. Other tables keep their names.
# routes:
#   merge-orders:
#     schema-pattern: "shop"
#     table-pattern: "orders_*"
#     target-schema: "shop"
#     target-table: "orders"

# How the DDL of merged tables is coordinated: optimistic or pessimistic. Set it if routes merge tables.
# shard-mode: optimistic

# Binlog events to leave out.
# filters:
#   keep-history:
#     schema-pattern: "shop"
#     table-pattern: "audit_log"
#     events: ["delete", "truncate table", "drop table"]
#     action: Ignore

# If the target refuses a row, suspend only that table instead of pausing the whole subtask.
# on-refused-row: suspend
