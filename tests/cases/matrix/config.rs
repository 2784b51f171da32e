//! The configuration of a cell's task and source, and how they are started.

use anyhow::Result;
use dm_tests::Server;
use dm_tests::config_text;

use crate::matrix::environment::Stream;

/// The texts of source.yaml and task.yaml.
#[derive(Debug, Default, Clone)]
pub(crate) struct Texts {
    pub(crate) source: String,
    pub(crate) task: String,
}

pub(crate) struct Task<'a> {
    pub(crate) schema: &'a str,
    pub(crate) meta: &'a str,
    pub(crate) source_id: &'a str,
    /// The binlog file, the offset and the GTID set at which the task begins. With `None` it begins
    /// with a full copy.
    pub(crate) from: Option<&'a (String, u64, String)>,
    pub(crate) by_gtid: bool,
    pub(crate) target_port: u16,
    pub(crate) chunk_rows: u32,
}

pub(crate) fn source(id: &str, by_gtid: bool, server: &Server) -> String {
    config_text::source(id, &config_text::database(server.port()), by_gtid)
}

/// The text of the task, which has the same name as its schema.
pub(crate) fn task(task: &Task<'_>) -> String {
    let Task { schema, meta, source_id, target_port, chunk_rows, .. } = task;
    let mode = if task.from.is_some() { "incremental" } else { "all" };
    let begin = task.from.map_or_else(String::new, |(file, offset, gtid)| {
        let gtid = if task.by_gtid { gtid.replace('\n', "") } else { String::new() };
        format!(
            "    meta: {{binlog-name: {file}, binlog-pos: {offset}, binlog-gtid: \"{gtid}\"}}\n"
        )
    });
    let target = config_text::database(*target_port);

    format!(
        "name: {schema}\ntask-mode: {mode}\nmeta-schema: {meta}\nignore-checking-items: [\"all\"]\n\
         target-database: {target}\n\
         mysql-instances:\n  - source-id: {source_id}\n    block-allow-list: one\n    \
         mydumper-config-name: d\n    loader-config-name: l\n    syncer-config-name: s\n\
         {begin}block-allow-list: {{one: {{do-dbs: [{schema}]}}}}\n\
         mydumpers: {{d: {{threads: 2, rows: {chunk_rows}}}}}\n\
         loaders: {{l: {{pool-size: 2, defer-indexes: always}}}}\n\
         syncers: {{s: {{worker-count: 4, batch: 20}}}}\n"
    )
}

/// Creates the source and starts the task. The worker may die before it gets the task, so this is
/// repeated until the task exists.
pub(crate) async fn begin(
    stream: &Stream,
    schema: &str,
    source_id: &str,
    texts: &Texts,
) -> Result<()> {
    let dmctl = stream.cluster.dmctl();
    let source = stream.file(&format!("{source_id}.yaml"), &texts.source)?;
    dmctl.ok(&["operate-source", "create", &source]).await?;

    let task = stream.file(&format!("{schema}.yaml"), &texts.task)?;
    tokio::spawn(async move {
        for _ in 0..5 {
            if dmctl
                .run(&["start-task", &task])
                .await
                .is_ok_and(|output| output.stdout.contains("\"result\": true"))
            {
                return;
            }
        }
    });

    Ok(())
}
