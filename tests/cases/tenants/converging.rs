//! Rollouts that the shards' DDL alone cannot end. Each table has its own story, and no test sends
//! a command that changes the task.

use anyhow::{Result, ensure};
use dm_tests::{ServerKind, Version};
use mysql_async::prelude::Queryable;

use super::{fixture::Tenants, shards::Binlog};

/// Tables whose rows have the ids `{t}1` to `{t}3`.
fn tables(names: &str) -> String {
    let table = |name| {
        format!(
            "CREATE TABLE {name} (id INT PRIMARY KEY, x INT, y INT); \
             INSERT INTO {name} VALUES ({{t}}1, 1, NULL), ({{t}}2, 2, 2), ({{t}}3, 3, 3)"
        )
    };
    names.split(' ').map(table).collect::<Vec<_>>().join("; ")
}

/// A table with the same ids, and a foreign key to `parent`.
fn child(name: &str, parent: &str, action: &str) -> String {
    format!(
        "CREATE TABLE {name} (id INT PRIMARY KEY, p INT, x INT); \
         INSERT INTO {name} SELECT id, id, id FROM {parent}; \
         ALTER TABLE {name} ADD CONSTRAINT {name}_p FOREIGN KEY (p) REFERENCES {parent} (id) \
         {action}"
    )
}

async fn has_no_lock(app: &Tenants) -> Result<()> {
    says(app, "shard-ddl-lock app", "no DDL lock exists").await
}

async fn says(app: &Tenants, command: &str, text: &str) -> Result<()> {
    app.until(text, || async { Ok(app.output_of(command).await?.contains(text).then_some(())) })
        .await
}

async fn definition(app: &Tenants, table: &str) -> Result<String> {
    let rows: Vec<(String, String)> =
        app.target().connect().await?.query(format!("SHOW CREATE TABLE app.{table}")).await?;
    Ok(rows.into_iter().map(|(_, sql)| sql).collect())
}

async fn rollouts_end(target: Version, flags: &str) -> Result<()> {
    let app = Tenants::start(target, &tables("own dated moved again turned undone lost")).await?;
    let _run = app.in_sync(flags).await?;
    app.target().execute(&["ALTER TABLE app.moved ADD KEY mine (x)"]).await?;

    // A row leaves t_1 after its rename, and reaches t_3 before its rename.
    app.on(1, "ALTER TABLE moved RENAME COLUMN x TO z; DELETE FROM moved WHERE id = 12").await?;
    app.on(3, "INSERT INTO moved VALUES (12, 2, 2)").await?;
    for tenant in [2, 3] {
        app.on(tenant, "ALTER TABLE moved RENAME COLUMN x TO z").await?;
    }

    for (tenant, [first, second]) in [(1, ["x", "y"]), (2, ["y", "x"]), (3, ["x", "y"])] {
        let sql = format!(
            "ALTER TABLE turned RENAME COLUMN {first} TO {first}2; UPDATE turned SET {second} = 7; \
             ALTER TABLE turned RENAME COLUMN {second} TO {second}2"
        );
        app.on(tenant, &sql).await?;
    }

    app.on(
        2,
        "ALTER TABLE undone ADD c INT; ALTER TABLE undone MODIFY x BIT(8); \
         INSERT INTO undone VALUES (24, 4, 4, 4); ALTER TABLE undone MODIFY x INT, DROP c; \
         ALTER TABLE lost RENAME COLUMN x TO z; DROP TABLE lost",
    )
    .await?;
    for tenant in [1, 3] {
        app.on(tenant, "ALTER TABLE lost DROP y").await?;
    }

    app.on_all(
        "ALTER TABLE own ADD c INT NOT NULL DEFAULT {t}; ALTER TABLE own ALTER c DROP DEFAULT; \
         UPDATE own SET y = id; ALTER TABLE own MODIFY y INT NOT NULL; \
         ALTER TABLE own ADD UNIQUE uy (y); DELETE FROM own WHERE x = 2; \
         INSERT INTO own VALUES ({t}4, 4, {t}4, 9); \
         ALTER TABLE dated ADD at DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6); \
         ALTER TABLE again ADD c INT; UPDATE again SET c = id; ALTER TABLE again DROP c; \
         ALTER TABLE again ADD c INT",
    )
    .await?;

    app.merged().await?;
    has_no_lock(&app).await?;
    ensure!(definition(&app, "moved").await?.contains("KEY `mine` (`z`)"));

    let is_strict = "SELECT COUNT(*) FROM information_schema.columns WHERE table_schema = 'app' \
                     AND table_name = 'own' AND column_name IN ('c', 'y') \
                     AND is_nullable = 'NO' AND column_default IS NULL";
    app.target_has(is_strict, "2").await?;

    app.on_all("UPDATE own SET c = -c; UPDATE moved SET z = -z; DELETE FROM dated WHERE x = 1")
        .await?;
    app.merged().await
}

#[tokio::test]
async fn unmarked_rollouts_end_in_mariadb() -> Result<()> {
    Box::pin(rollouts_end(ServerKind::MariaDb.into(), "")).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn marked_rollouts_end_in_tidb() -> Result<()> {
    Box::pin(rollouts_end(Version::TIDB, "--shard-column shard")).await
}

/// While `orders` of t_3 is a candidate, a cascade from `users` does not reach its `items`.
#[tokio::test]
async fn a_ddl_that_an_orphan_prevents_pauses_no_source() -> Result<()> {
    let orders = "CREATE TABLE orders (id INT PRIMARY KEY, \
                  FOREIGN KEY (id) REFERENCES users (id) ON DELETE CASCADE)";
    let sql = format!(
        "CREATE TABLE users (id INT PRIMARY KEY); {orders}; \
         CREATE TABLE items (id INT PRIMARY KEY, x INT, \
         FOREIGN KEY (id) REFERENCES orders (id) ON DELETE CASCADE); \
         INSERT INTO users VALUES (1), (2); INSERT INTO orders VALUES (1), (2); \
         INSERT INTO items VALUES (1, NULL), (2, NULL)"
    );
    let app = Tenants::start(ServerKind::MariaDb, &sql).await?;
    let _run = app.in_sync("--shard-column shard").await?;

    let restore = format!(
        "SET foreign_key_checks = 0; DROP TABLE orders; {orders}; \
         INSERT INTO orders VALUES (1), (2); ALTER TABLE orders ADD misfit INT"
    );
    app.on(3, &restore).await?;
    app.target_has("SELECT COUNT(*) FROM app.orders", "4").await?;
    app.on(3, "SET foreign_key_checks = 1; DELETE FROM users WHERE id = 1").await?;

    app.on_all(
        "SET sql_mode = DEFAULT; UPDATE items SET x = id; ALTER TABLE items MODIFY x INT NOT NULL",
    )
    .await?;
    says(&app, "query-status app", "DM tries to resolve this").await?;
    app.on(3, "ALTER TABLE orders DROP misfit").await?;

    app.merged().await?;
    has_no_lock(&app).await
}

async fn foreign_keys_follow(target: Version, flags: &str) -> Result<()> {
    let sql = [
        tables("orders users numbered"),
        child("items", "orders", "ON DELETE CASCADE"),
        child("posts", "users", ""),
    ];
    let app = Tenants::start(target, &sql.join("; ")).await?;
    let _run = app.in_sync(flags).await?;

    // Each lock waits for a shard that the other one holds back.
    for (tenant, [first, second]) in
        [(1, ["orders", "items"]), (2, ["items", "orders"]), (3, ["orders", "items"])]
    {
        let sql = format!(
            "ALTER TABLE {first} RENAME COLUMN x TO z; DELETE FROM orders WHERE id = {{t}}1; \
             ALTER TABLE {second} RENAME COLUMN x TO z"
        );
        app.on(tenant, &sql).await?;
    }

    // The parent is widened while the target still has the key, because the rename waits.
    let widen = "ALTER TABLE posts DROP FOREIGN KEY posts_p, RENAME COLUMN x TO z; \
                 ALTER TABLE users MODIFY id BIGINT; ALTER TABLE posts MODIFY p BIGINT; \
                 ALTER TABLE posts ADD CONSTRAINT posts_p FOREIGN KEY (p) REFERENCES users (id); \
                 INSERT INTO users VALUES ({t}0000000000, 0, 0)";
    app.on(1, widen).await?;
    says(&app, "shard-ddl-lock app", "The target has refused").await?;
    app.on(2, widen).await?;
    app.on(3, widen).await?;

    app.on_all("ALTER TABLE numbered DROP PRIMARY KEY, ADD PRIMARY KEY (x, id)").await?;
    app.on_all(&child("notes", "orders", "ON DELETE CASCADE")).await?;
    app.merged().await?;
    has_no_lock(&app).await?;

    for table in ["items", "posts", "notes"] {
        ensure!(definition(&app, table).await?.contains("FOREIGN KEY"), "{table} has no key");
    }
    app.on_all("DELETE FROM orders WHERE id = {t}2; UPDATE numbered SET y = 8").await?;
    app.merged().await
}

#[tokio::test]
async fn marked_foreign_keys_follow_in_mariadb() -> Result<()> {
    Box::pin(foreign_keys_follow(ServerKind::MariaDb.into(), "--shard-column shard")).await
}

#[tokio::test]
async fn unmarked_foreign_keys_follow_in_mariadb() -> Result<()> {
    Box::pin(foreign_keys_follow(ServerKind::MariaDb.into(), "")).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn unmarked_foreign_keys_follow_in_tidb() -> Result<()> {
    Box::pin(foreign_keys_follow(Version::TIDB, "")).await
}

#[tokio::test]
async fn a_foreign_key_is_replaced_whether_or_not_its_index_is_implicit() -> Result<()> {
    let app = Tenants::start(ServerKind::MariaDb, &tables("users")).await?;
    app.on_all(&child("posts", "users", "")).await?;
    let dump = app.shards().dump(1, &[]).await?;
    app.shards().load(0, 1, &dump, Binlog::On).await?;
    let _run = app.in_sync("").await?;

    app.on_all(
        "ALTER TABLE posts DROP FOREIGN KEY posts_p; \
         ALTER TABLE posts ADD CONSTRAINT owner FOREIGN KEY (p) REFERENCES users (id) \
         ON DELETE CASCADE; DELETE FROM users WHERE x = 1",
    )
    .await?;
    app.merged().await?;
    has_no_lock(&app).await
}

/// The target would number the rows differently, so only a new table can end this rollout.
const NUMBER: &str = "ALTER TABLE numbered ADD n INT AUTO_INCREMENT UNIQUE";

#[tokio::test]
async fn a_table_is_created_again_only_without_the_users_index() -> Result<()> {
    let app = Tenants::start(ServerKind::MariaDb, &tables("numbered")).await?;
    let _run = app.in_sync("--shard-column shard").await?;
    app.target().execute(&["ALTER TABLE app.numbered ADD KEY mine (x)"]).await?;

    app.on_all(NUMBER).await?;
    says(&app, "shard-ddl-lock app", "its index `mine` is missing in the source").await?;

    app.target().execute(&["ALTER TABLE app.numbered DROP KEY mine"]).await?;
    app.merged().await
}

#[tokio::test]
async fn an_archive_converges_without_losing_rows() -> Result<()> {
    let app = Tenants::start(ServerKind::MariaDb, &tables("numbered late tokens")).await?;
    app.on(1, "INSERT INTO tokens SELECT seq, 0, 0 FROM seq_100_to_20000").await?;
    let _run = app.in_sync("--keep-departed-shards").await?;
    app.dmctl().ok(&["validation", "update", "app", "--budget=100%"]).await?;

    app.on_all(NUMBER).await?;
    app.on(3, "ALTER TABLE late CHANGE x z INT; UPDATE late SET z = 0; DROP TABLE late").await?;
    app.on(3, "DROP TABLE tokens").await?;
    for tenant in [1, 2] {
        app.on(tenant, "ALTER TABLE tokens ADD token CHAR(36) DEFAULT (UUID())").await?;
    }

    says(&app, "shard-ddl-lock app", "that needs `departed-shards: delete`").await?;
    says(&app, "shard-ddl-lock app", "dropped, renamed or emptied `t_3`.`late`").await?;

    // More values differ than a repair takes.
    let sum = "SELECT SUM(CRC32(CONCAT(id, token))) FROM";
    let both = "(SELECT * FROM t_1.tokens UNION ALL SELECT * FROM t_2.tokens) shards";
    let expected = app.shop.source.text(&format!("{sum} {both}")).await?;
    app.target_has(&format!("{sum} app.tokens WHERE id DIV 10 <> 3"), &expected).await?;
    app.target_has("SELECT COUNT(*) FROM app.tokens WHERE id DIV 10 = 3", "3").await
}
