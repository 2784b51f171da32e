//! Packs DM's files together with both servers of a [`Site`], and unpacks them into another one.
//!
//! A server is stored as a dump and its binlog files, because its data files would be large, and
//! bound to one version of MariaDB.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use anyhow::Result;
use dm_tests::{Server, server::mysqldump};
use mysql_async::prelude::Queryable;

use crate::upgrade::site::Site;

/// The names under which an archive has one server.
struct Entries {
    dump: &'static str,
    binlog: &'static str,
}

const SOURCE: Entries = Entries { dump: "source.sql", binlog: "binlog" };
/// The oldest archive lacks this binlog, which only a reverse task reads.
const TARGET: Entries = Entries { dump: "target.sql", binlog: "target-binlog" };

/// The accounts of the application, whose privileges and locks a cutover changes.
const ACCOUNTS: &str = "user LIKE '%\\_app'";

/// Packs the servers and `files`, which are separated by spaces, and returns the archive's path.
/// `make freeze-formats` keeps the archive by naming a folder in `DM_RECORD_TO`.
pub(crate) async fn pack(site: &mut Site, name: &str, files: &str) -> Result<PathBuf> {
    let folder = site.path("");
    save(&mut site.source, &folder, &SOURCE).await?;
    save(&mut site.target, &folder, &TARGET).await?;

    // Unpacking empties the site's folder, but not that of a server.
    let kept = env::var_os("DM_RECORD_TO");
    let archive = kept.map_or_else(|| site.source.dir().to_owned(), PathBuf::from).join(name);
    let servers = [SOURCE.dump, SOURCE.binlog, TARGET.dump, TARGET.binlog].join(" ");
    site.shell(&format!(
        "set -C; tar --exclude='LOG*' --exclude='dm-*.log' --exclude=reserve -cz {files} {servers} \
         >'{}'",
        archive.display()
    ))
    .await?;

    Ok(archive)
}

/// Replaces the site's files and databases with those of `archive`.
pub(crate) async fn unpack(site: &mut Site, archive: &Path) -> Result<()> {
    site.shell(&format!("rm -rf ./*; tar --no-same-owner -xzf '{}'", archive.display())).await?;

    let folder = site.path("");
    tokio::try_join!(
        load(&mut site.source, &folder, &SOURCE),
        load(&mut site.target, &folder, &TARGET)
    )?;

    Ok(())
}

async fn save(server: &mut Server, folder: &Path, entries: &Entries) -> Result<()> {
    let path = folder.join(entries.dump);
    let databases = databases(server).await?;

    let flags = ["--hex-blob", "--skip-comments", "--databases"];
    let args: Vec<&str> = flags.into_iter().chain(databases.iter().map(String::as_str)).collect();
    mysqldump::run(server, &path, &args).await?;
    let mut sql = fs::read(&path)?;

    let only_accounts = format!("--where={ACCOUNTS}");
    let args = ["--compact", "--no-create-info", &only_accounts, "mysql", "global_priv", "db"];
    mysqldump::run(server, &path, &args).await?;
    sql.extend(b"USE mysql;\n");
    sql.extend(fs::read(&path)?);
    sql.extend(b"FLUSH PRIVILEGES;\n");

    // The dump stands for the server's data files. It has rounded the markers, so DM would
    // otherwise refuse it (63100).
    if databases.iter().any(|name| name == "dm_meta") {
        let marker = "SELECT CAST(MIN(exact_float) AS UNSIGNED) FROM dm_meta.dm_applier_marker";
        let exact = server.text(marker).await?;
        sql.extend(
            format!("UPDATE dm_meta.dm_applier_marker SET exact_float = {exact};\n").bytes(),
        );
    }
    fs::write(&path, sql)?;

    server.stop().await?;
    replace_binlog(&server.dir().join("data"), &folder.join(entries.binlog))?;
    server.start_again().await
}

async fn load(server: &mut Server, folder: &Path, entries: &Entries) -> Result<()> {
    let binlog = folder.join(entries.binlog);
    if binlog.exists() {
        server.stop().await?;
        replace_binlog(&binlog, &server.dir().join("data"))?;
        server.start_again().await?;
    }

    let mut sql = String::from("SET sql_log_bin = 0;\n");
    for database in databases(server).await? {
        sql += &format!("DROP DATABASE `{database}`;\n");
    }
    for table in ["global_priv", "db"] {
        sql += &format!("DELETE FROM mysql.{table} WHERE {ACCOUNTS};\n");
    }

    let path = folder.join(entries.dump);
    fs::write(&path, [sql.into_bytes(), fs::read(&path)?].concat())?;
    mysqldump::restore(server, &path, &[]).await
}

/// All but the server's own.
async fn databases(server: &Server) -> Result<Vec<String>> {
    let sql = "SELECT schema_name FROM information_schema.schemata WHERE schema_name NOT IN \
               ('information_schema', 'mysql', 'performance_schema', 'sys') ORDER BY 1";
    Ok(server.root().await?.query(sql).await?)
}

/// Replaces the binlog files in the folder `to` with those in `from`.
fn replace_binlog(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for name in binlog_files(to)? {
        fs::remove_file(to.join(name))?;
    }
    for name in binlog_files(from)? {
        fs::copy(from.join(&name), to.join(name))?;
    }

    Ok(())
}

fn binlog_files(folder: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| name.starts_with("mysql-bin."));

    Ok(names)
}
