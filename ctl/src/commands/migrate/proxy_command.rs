//! The command that starts a dm-proxy for the migration, and its credential.

use anyhow::Result;
use dm_migration::Migration;
use dm_model::shell_word;

use super::{local_cluster::LocalCluster, submit::Master};
use crate::app::Globals;

/// `None` if no proxy can move the application. The proxy of a local cluster gets its token here. In another cluster, an
/// admin decides who gets one.
pub(super) async fn hint(
    migration: &Migration,
    globals: &Globals,
    local: Option<&mut LocalCluster>,
    master: &mut Master,
) -> Result<Option<String>> {
    if !can_move(migration) {
        return Ok(None);
    }
    let (masters, task) = (shell_word(&globals.master_addrs.join(",")), shell_word(&migration.name));
    let credential = match local {
        Some(local) => {
            local.proxy_token.issue(master, &migration.name).await?;
            format!(" --token-file {}", shell_word(&local.proxy_token.path().display().to_string()))
        }
        None if globals.tls.is_some() || globals.token.is_some() => {
            let (dmctl, name) = (globals.dmctl(), shell_word(&format!("proxy-{}", migration.name)));
            let tls = if globals.tls.is_some() { "TLS flags with a certificate of its own, and " } else { "" };
            format!(
                "\nIt needs {tls}this token in DM_PROXY_TOKEN:\n{dmctl} access create-token {name} --role proxy --task {task}"
            )
        }
        None => String::new(),
    };
    let command = format!("dm-proxy --master-addr {masters} --task {task} --listen 127.0.0.1:6033{credential}");
    Ok(Some(format!("For a cutover without errors, first point the application at this proxy:\n{command}")))
}

/// False if the task only copies, shards are merged, a database is renamed, or a URL has several hosts.
fn can_move(migration: &Migration) -> bool {
    let [source] = migration.sources.as_slice() else { return false };
    let databases = source.database_patterns();
    let has_several_hosts = [&source.url, &migration.target].iter().any(|url| url.host.contains(','));
    let renames = source.target_database_patterns().iter().any(|it| !databases.contains(&it.as_str()));
    !(migration.copy_only || migration.is_merge() || has_several_hosts || renames)
}
