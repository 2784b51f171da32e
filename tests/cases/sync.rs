//! Replication on real servers, without masters: a subtask is run in this process and the servers' tables are compared.
//!
//! [`fixture`] starts servers and runs a subtask under an epoch; each other file is a topic. A test's name begins with
//! the pair of servers it runs on.

#[path = "sync/alter_phases.rs"]
mod alter_phases;
#[path = "sync/as_of.rs"]
mod as_of;
#[path = "sync/auto_copy.rs"]
mod auto_copy;
#[path = "sync/cascades.rs"]
mod cascades;
#[path = "sync/corruption.rs"]
mod corruption;
#[path = "sync/ddl.rs"]
mod ddl;
#[path = "sync/dead_target.rs"]
mod dead_target;
#[path = "sync/dml.rs"]
mod dml;
#[path = "sync/failover.rs"]
mod failover;
#[path = "sync/failover_after_copy.rs"]
mod failover_after_copy;
#[path = "sync/fixture.rs"]
mod fixture;
#[path = "sync/hostile_ddl.rs"]
mod hostile_ddl;
#[path = "sync/invisible_keys.rs"]
mod invisible_keys;
#[path = "sync/keys.rs"]
mod keys;
#[path = "sync/large.rs"]
mod large;
#[path = "sync/large_file.rs"]
mod large_file;
#[path = "sync/later_tables.rs"]
mod later_tables;
#[path = "sync/lexer.rs"]
mod lexer;
#[path = "sync/long_ddls.rs"]
mod long_ddls;
#[path = "sync/names.rs"]
mod names;
#[path = "sync/needless_stops.rs"]
mod needless_stops;
#[path = "sync/new_numbers.rs"]
mod new_numbers;
#[path = "sync/non_strict.rs"]
mod non_strict;
#[path = "sync/online_ddl.rs"]
mod online_ddl;
#[path = "sync/other_sources.rs"]
mod other_sources;
#[path = "sync/refused.rs"]
mod refused;
#[path = "sync/repair.rs"]
mod repair;
#[path = "sync/resume.rs"]
mod resume;
#[path = "sync/routed_histories.rs"]
mod routed_histories;
#[path = "sync/rules.rs"]
mod rules;
#[path = "sync/shard_group.rs"]
mod shard_group;
#[path = "sync/shard_speed.rs"]
mod shard_speed;
#[path = "sync/shards.rs"]
mod shards;
#[path = "sync/source_locks.rs"]
mod source_locks;
#[path = "sync/start.rs"]
mod start;
#[path = "sync/statement_format.rs"]
mod statement_format;
#[path = "sync/suspended.rs"]
mod suspended;
#[path = "sync/table_copy.rs"]
mod table_copy;
#[path = "sync/types.rs"]
mod types;
#[path = "sync/waiting.rs"]
mod waiting;
#[path = "sync/whole_ddls.rs"]
mod whole_ddls;
#[path = "sync/xa.rs"]
mod xa;

/// One case as a test on each of the named pairs (source, target).
macro_rules! on_pairs {
    ($case:ident: $($name:ident = ($source:ident, $target:ident, $gtid:expr)),+ $(,)?) => {
        mod $case {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $name() -> anyhow::Result<()> {
                    use dm_tests::ServerKind::*;
                    super::$case(crate::fixture::Bench::start($source, $target, $gtid).await?).await
                }
            )+
        }
    };
}
pub(crate) use on_pairs;
