//! The command that starts a dm-proxy for the migration.

use dm_migration::Migration;
use dm_model::shell_word;

use super::{local_cluster::LocalCluster, login::allowed_passwords};
use crate::app::Globals;

/// `None` if no proxy can move the application: shards are merged, a database is renamed, or a URL has several hosts.
pub(super) fn hint(migration: &Migration, globals: &Globals, local: Option<&LocalCluster>) -> Option<String> {
    let [source] = migration.sources.as_slice() else { return None };
    if [&source.url, &migration.target].iter().any(|url| url.host.contains(',')) {
        return None;
    }
    let databases = source.database_patterns();
    if migration.is_merge() || source.target_database_patterns().iter().any(|it| !databases.contains(&it.as_str())) {
        return None;
    }
    let (masters, passwords) = (globals.master_addrs.join(","), allowed_passwords(migration));
    let token_file = local.map(|it| it.cluster_token_path().display().to_string());
    let flags = [("master-addr", masters), ("task", migration.name.clone()), ("listen", "127.0.0.1:6033".to_owned())]
        .into_iter()
        .chain(token_file.map(|path| ("token-file", path)))
        .chain(passwords.env.into_iter().map(|name| ("allowed-password-env", name)))
        .chain(passwords.paths.into_iter().map(|path| ("allowed-password-paths", path)));
    let flags: String = flags.map(|(name, value)| format!(" --{name} {}", shell_word(&value))).collect();
    let needs_identity = local.is_none() && (globals.tls.is_some() || globals.token.is_some());
    let identity = if needs_identity { ", with a worker's token and TLS flags" } else { "" };
    Some(format!("For a cutover without errors, first point the application at this proxy{identity}:\ndm-proxy{flags}"))
}
