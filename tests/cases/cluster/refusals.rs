//! Invalid input: every mistake of an operator gives an error with a code and an explanation, and
//! changes nothing.

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Server, ServerKind, ServerOptions,
    cluster::{
        Options,
        dmctl::{Output, run_program},
    },
    process::free_port,
};

use rand::{Rng, SeedableRng, rngs::StdRng};
use serde_json::Value;

use super::fixture::{Fixture, SOON, execute, has_code, refused, rows, says, source_text};
use dm_tests::wait;

async fn start() -> Result<Fixture> {
    let options = Options { n_masters: 1, n_workers: 1, ..Options::default() };
    let fixture = Fixture::start(ServerKind::MariaDb, options).await?;
    fixture.create_source("src").await?;
    Ok(fixture)
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_of_programs() -> Result<()> {
    let fixture = &start().await?;
    let port = free_port()?;
    let master = format!(
        "name = \"m\"\nmaster-addr = \"127.0.0.1:{port}\"\ndata-dir = \"{}/bad\"\n",
        fixture.folder().display()
    );
    let worker =
        format!("name = \"w\"\nworker-addr = \"127.0.0.1:{port}\"\njoin = \"127.0.0.1:1\"\n");

    // (program, text of its file, further options, code, text in the message)
    let cases = [
        ("dm-master", format!("{master}master-adr = 1\n"), "", 38011, "master-adr"),
        ("dm-master", format!("{master}= no\n"), "", 38013, ""),
        ("dm-master", master.clone(), "--master-addr=nonsense", 38035, "nonsense"),
        ("dm-master", master.clone(), "--advertise-addr=:8261", 38042, ""),
        ("dm-master", master.clone(), "--peer-urls=nonsense", 38039, "nonsense"),
        ("dm-master", master.clone(), "--initial-cluster=m", 38037, ""),
        ("dm-master", master.clone(), "--initial-cluster=other=http://127.0.0.1:1", 38037, "`m`"),
        ("dm-master", master.clone(), "--secret-key-path=/nowhere/key", 60308, "/nowhere/key"),
        ("dm-master", master.clone(), "--join=127.0.0.1:1", 60307, "127.0.0.1:1"),
        ("dm-master", master.clone(), "--log-level=loud", 60013, "loud"),
        ("dm-worker", format!("{worker}joyn = \"x\"\n"), "", 40004, "joyn"),
        ("dm-worker", format!("{worker}= no\n"), "", 40003, ""),
        ("dm-worker", worker.clone(), "--worker-addr=nonsense", 40069, "nonsense"),
        ("dm-worker", worker.clone(), "--log-level=loud", 60013, "loud"),
    ];

    let mut wrong = Vec::new();
    for (i, (program, text, option, code, names)) in cases.iter().enumerate() {
        let file = fixture.file(&format!("bad-{i}.toml"), text)?;
        let config = format!("--config={file}");
        let words: Vec<&str> =
            [config.as_str(), option].into_iter().filter(|word| !word.is_empty()).collect();

        let out = run_program(program, &words, "", fixture.folder()).await?;
        let said = format!("{}{}", out.stdout, out.stderr);
        if out.code == Some(0) || !said.contains(&format!("code={code}:")) || !said.contains(names)
        {
            wrong.push(format!(
                "{program} {option} with `{}`: wanted {code} {names}, got {:?} {said}",
                text.lines().last().unwrap_or_default(),
                out.code
            ));
        }
    }

    for (program, words) in [
        ("dm-master", &["--no-such-flag"][..]),
        ("dm-worker", &["--no-such-flag"]),
        ("dm-master", &["--config=/nowhere.toml"]),
        ("dm-worker", &["--config=/nowhere.toml"]),
    ] {
        let out = run_program(program, words, "", fixture.folder()).await?;
        let said = format!("{}{}", out.stdout, out.stderr);
        if out.code == Some(0) || !said.contains(words[0].trim_start_matches("--config=")) {
            wrong.push(format!("{program} {words:?}: {out:?}"));
        }
    }

    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));

    Ok(())
}

/// dmctl itself refuses a text that is not YAML, with exit code 1 and a message on standard error.
/// All other refusals are answers of the masters.
fn refused_with(out: &Output, code: u32) -> Result<()> {
    if code == 20003 {
        ensure!(out.code == Some(1) && out.stdout.is_empty(), "{out:?}");
        return has_code(&out.stderr, code);
    }
    ensure!(out.code == Some(0) && out.stdout.contains("\"result\": false"), "{out:?}");
    has_code(&out.stdout, code)
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_of_sources() -> Result<()> {
    let fixture = &start().await?;
    let dmctl = fixture.dmctl();
    let good = fixture.source_text("bad-source");
    let port = format!("port: {}", fixture.source.port());
    let long = "x".repeat(33);

    // (text that is replaced, new text, code)
    let cases = [
        ("source-id: \"bad-source\"", "source-id: \"\"", 40005),
        ("source-id: \"bad-source\"", &format!("source-id: \"{long}\""), 40006),
        ("enable-gtid: true", "enable-gtit: true", 20003),
        ("enable-gtid: true", "enable-gtid: [", 20003),
        ("enable-gtid: true", "enable-gtid: true\nenable-gtid: false", 20003),
        ("enable-gtid: true", "flavor: oracle", 11010),
        ("enable-gtid: true", "relay-binlog-name: nonsense", 40007),
        ("enable-gtid: true", "checker: {backoff-min: 10s, backoff-max: 1s}", 20043),
        (
            "enable-gtid: true",
            "filters: [{schema-pattern: \"a\", events: [\"no event\"], action: Ignore}]",
            20037,
        ),
        (port.as_str(), "port: 1", 10001),
        ("\"dm\"\n", "\"nobody\"\n", 10001),
    ];

    let mut wrong = Vec::new();
    for (i, (from, to, code)) in cases.iter().enumerate() {
        let text = good.replace(from, to);
        ensure!(text != good, "{from} is not in the text");
        let file = fixture.file(&format!("bad-source-{i}.yaml"), &text)?;
        let out = dmctl.run(&["operate-source", "create", &file]).await?;
        if let Err(error) = refused_with(&out, *code) {
            wrong.push(format!("{to}: {error:#}"));
        }
    }

    let shown = dmctl.ok(&["operate-source", "show"]).await?;
    ensure!(shown["sources"].as_array().is_some_and(|sources| sources.len() == 1), "{shown:#}");
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_of_tasks() -> Result<()> {
    let fixture = &start().await?;
    let dmctl = fixture.dmctl();
    fixture.make_rows("bad_task", 2).await?;

    let good = fixture.task("bad-task", "all", &["src"], "bad_task");
    let target = format!("port: {}", fixture.target.port());
    let cases = [
        ("task-mode: all", "task-mod: all", 20003),
        ("task-mode: all", "task-mode: some", 20020),
        ("name: \"bad-task\"", "name: \"\"", 20019),
        ("timezone: \"+00:00\"", "timezone: \"Mars\"", 20008),
        ("timezone: \"+00:00\"", "ignore-checking-items: [\"nothing\"]", 20001),
        ("timezone: \"+00:00\"", "shard-mode: \"maybe\"", 20033),
        ("timezone: \"+00:00\"", "column-mappings: {a: {}}", 20064),
        (
            "timezone: \"+00:00\"",
            "routes: {r: {schema-pattern: \"a\", target-schema: \"b\"}}",
            20038,
        ),
        ("timezone: \"+00:00\"", "timezone: \"+00:00\"\ntimezone: \"+00:00\"", 20003),
        ("block-allow-list: \"one\"", "block-allow-list: \"two\"", 20026),
        ("syncer-config-name: \"s\"", "syncer-config-name: \"x\"", 20030),
        ("loader-config-name: \"l\"", "loader-config-name: \"x\"", 20029),
        ("mydumper-config-name: \"d\"", "mydumper-config-name: \"x\"", 20027),
        (
            "mydumper-config-name: \"d\"",
            "mydumper-config-name: \"d\"\n    filter-rules: [\"x\"]",
            20024,
        ),
        (
            "mydumper-config-name: \"d\"",
            "mydumper-config-name: \"d\"\n    route-rules: [\"x\"]",
            20023,
        ),
        ("source-id: \"src\"", "source-id: \"nobody\"", 20031),
        ("do-dbs: [\"bad_task\"]", "do-dbs: [\"~[\"]", 20044),
        (target.as_str(), "port: 1", 10001),
    ];

    let mut wrong = Vec::new();
    for (i, (from, to, code)) in cases.iter().enumerate() {
        let text = good.replace(from, to);
        ensure!(text != good, "{from} is not in the text");

        let file = fixture.file(&format!("bad-task-{i}.yaml"), &text)?;
        for command in ["check-task", "start-task"] {
            let out = dmctl.run(&[command, &file]).await?;
            let outcome = if command == "check-task" && *code == 20003 {
                has_code(&out.stdout, *code)
            } else {
                refused_with(&out, *code)
            };

            if let Err(error) = outcome {
                wrong.push(format!("{command} with {to}: {error:#}"));
            }
        }
    }

    let status = dmctl.json(&["query-status"]).await?;
    ensure!(status["tasks"].as_array().is_some_and(Vec::is_empty), "{status:#}");
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));

    Ok(())
}

/// Settings of DM that this version does not support are refused, and never ignored.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_not_built() -> Result<()> {
    let fixture = &start().await?;
    let dmctl = fixture.dmctl();
    let good = fixture.task("unbuilt", "all", &["src"], "bad_task");

    for (from, to) in [
        ("threads: 2", "extra-args: --filetype csv"),
        ("{pool-size: 2}", "{pool-size: 2, import-mode: \"physical\"}"),
    ] {
        let text = good.replace(from, to);
        ensure!(text != good, "{from} is not in the text");
        let file = fixture.file("unbuilt.yaml", &text)?;
        let answer = dmctl.json(&["start-task", &file]).await?;
        refused(&answer, 60010).with_context(|| to.to_owned())?;
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_that_do_not_fit() -> Result<()> {
    let fixture = &start().await?;
    let dmctl = fixture.dmctl();
    let mut wrong = Vec::new();
    let mut check = |what: &str, outcome: Result<()>| {
        if let Err(error) = outcome {
            wrong.push(format!("{what}: {error:#}"));
        }
    };

    // a flavor that does not fit the server
    let file = fixture
        .file("flavor.yaml", &format!("{}flavor: mysql\n", fixture.source_text("flavor")))?;
    let answer = dmctl.json(&["operate-source", "create", &file]).await?;
    check("flavor", refused(&answer, 60311));

    if answer["result"] == true {
        dmctl.ok(&["operate-source", "stop", "flavor"]).await?;
    }

    // wrong binlog settings
    let options = ServerOptions::default().with_server_id(7).with("--binlog-format=STATEMENT");
    let server = Server::start(ServerKind::MariaDb, options).await?;
    let file = fixture.file("statement.yaml", &source_text("statement", &server))?;
    let answer = dmctl.json(&["operate-source", "create", &file]).await?;
    check(
        "binlog_format STATEMENT",
        says(&answer, &["but not replicated", "SET GLOBAL binlog_format = 'ROW'"]),
    );

    execute(
        &server,
        &[
            "SET GLOBAL binlog_format = 'MIXED'",
            "CREATE DATABASE mixed",
            "CREATE TABLE mixed.t (id INT PRIMARY KEY, v INT)",
        ],
    )
    .await?;

    ensure!(answer["result"] == true, "{answer:#}");
    let file =
        fixture.file("mixed.yaml", &fixture.task("mixed", "all", &["statement"], "mixed"))?;
    let answer = dmctl.json(&["start-task", &file]).await?;
    let said = answer["checkResult"].as_str().unwrap_or_default();
    check("binlog_format MIXED", has_code(said, 26005));
    ensure!(said.contains("mysql_binlog_format") && said.contains("MIXED"), "{answer:#}");

    execute(
        &server,
        &["SET GLOBAL binlog_format = 'ROW'", "SET GLOBAL binlog_row_image = 'MINIMAL'"],
    )
    .await?;

    let answer = dmctl.json(&["start-task", &file]).await?;
    check("binlog_row_image", has_code(answer["checkResult"].as_str().unwrap_or_default(), 26005));

    // a target that accepts no tables without a primary key
    execute(
        &server,
        &["SET GLOBAL binlog_row_image = 'FULL'", "CREATE TABLE mixed.keyless (v INT)"],
    )
    .await?;
    fixture.target.execute_as_root(&["SET GLOBAL innodb_force_primary_key = ON"]).await?;

    let answer = dmctl.json(&["start-task", &file]).await?;
    let said = answer["checkResult"].as_str().unwrap_or_default();
    ensure!(
        said.contains("`mixed`.`keyless`") && said.contains("innodb_force_primary_key"),
        "{answer:#}"
    );

    // it accepts a key that only the target table has, and a unique key without NULL; a prepared
    // transaction is a warning
    fixture
        .target
        .execute(&["CREATE DATABASE mixed", "CREATE TABLE mixed.keyless (v INT PRIMARY KEY)"])
        .await?;

    let xa = [
        "XA START 'a', 'b', 7",
        "INSERT INTO mixed.u VALUES (1)",
        "XA END 'a', 'b', 7",
        "XA PREPARE 'a', 'b', 7",
    ];
    execute(&server, &[&["CREATE TABLE mixed.u (v INT NOT NULL UNIQUE)"][..], &xa].concat())
        .await?;

    let answer = dmctl.json(&["check-task", &file]).await?;
    let said = answer["msg"].as_str().unwrap_or_default();
    ensure!(answer["result"] == true && !said.contains("innodb_force_primary_key"), "{answer:#}");
    ensure!(said.contains("X'61',X'62',7"), "{answer:#}");

    fixture
        .target
        .execute_as_root(&["SET GLOBAL innodb_force_primary_key = OFF", "DROP DATABASE mixed"])
        .await?;
    dmctl.ok(&["operate-source", "stop", "statement"]).await?;
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_privileges_are_reported() -> Result<()> {
    let fixture = &start().await?;
    let dmctl = fixture.dmctl();
    fixture.make_rows("rights", 4).await?;
    fixture
        .source
        .execute_as_root(&[
            "CREATE USER 'reader'@'%' IDENTIFIED BY 'reader'",
            "GRANT SELECT ON rights.* TO 'reader'@'%'",
        ])
        .await?;

    let file = fixture.file(
        "reader.yaml",
        &source_text("reader", &fixture.source).replace("\"dm\"", "\"reader\""),
    )?;
    dmctl.ok(&["operate-source", "create", &file]).await?;

    let text = fixture.task("rights", "all", &["reader"], "rights");
    let file = fixture.file("rights.yaml", &text)?;
    let answer = dmctl.json(&["start-task", &file]).await?;
    let said = answer["checkResult"].as_str().unwrap_or_default();
    has_code(said, 26005)?;
    ensure!(said.contains("REPLICATION SLAVE"), "{answer:#}");

    // without the precheck, the worker reports it
    let file = fixture.file(
        "rights.yaml",
        &text.replace("timezone:", "ignore-checking-items: [\"all\"]\ntimezone:"),
    )?;
    dmctl.json(&["start-task", &file]).await?;
    let error = fixture.wait_error("rights").await?;
    ensure!(error["ErrCode"].as_u64().is_some_and(|code| code != 50000), "{error:#}");

    println!("no right to replicate: {} {}", error["ErrCode"], error["Message"]);
    fixture
        .source
        .execute_as_root(&[
            "GRANT REPLICATION SLAVE, BINLOG MONITOR, RELOAD, LOCK TABLES ON *.* TO 'reader'@'%'",
        ])
        .await?;

    dmctl.json(&["resume-task", "rights"]).await?;
    fixture.wait_stage("rights", "Running", "Sync").await?;
    fixture.add_rows("rights", 100, 3).await?;
    fixture.same_rows("rights").await?;

    // the target's user loses a privilege while rows arrive
    fixture
        .target
        .execute_as_root(&[
            "CREATE USER 'writer'@'%' IDENTIFIED BY 'writer'",
            "GRANT ALL ON *.* TO 'writer'@'%'",
        ])
        .await?;
    dmctl.ok(&["stop-task", "rights"]).await?;
    dmctl.ok(&["operate-source", "stop", "reader"]).await?;
    fixture.at_target(&["DROP DATABASE rights"]).await?;

    let text = fixture.task("rights2", "all", &["src"], "rights").replace("\"dm\"", "\"writer\"");
    let file = fixture.file("rights2.yaml", &text)?;
    dmctl.ok(&["start-task", &file]).await?;
    fixture.wait_stage("rights2", "Running", "Sync").await?;

    fixture
        .target
        .execute_as_root(&[
            "REVOKE ALL ON *.* FROM 'writer'@'%'",
            "GRANT ALL ON dm_meta.* TO 'writer'@'%'",
            "GRANT SELECT ON rights.* TO 'writer'@'%'",
        ])
        .await?;
    fixture.at_source(&["CREATE TABLE rights.later (id INT PRIMARY KEY)"]).await?;
    fixture.add_rows("rights", 200, 3).await?;

    let pids = rows(
        &fixture.target,
        "SELECT id FROM information_schema.processlist WHERE user = 'writer'",
    )
    .await?;
    for pid in pids {
        fixture.target.execute_as_root(&[&format!("KILL {pid}")]).await.ok();
    }

    // A killed connection may pause the subtask first. It resumes from that by itself.
    let is_denied = |error: &Value| {
        ["1142", "1044"].iter().any(|code| error["RawCause"].to_string().contains(code))
    };

    let error = fixture.wait_error_where("rights2", is_denied).await?;
    println!("no right to write: {} {}", error["ErrCode"], error["Message"]);
    fixture.target.execute_as_root(&["GRANT ALL ON *.* TO 'writer'@'%'"]).await?;
    dmctl.json(&["resume-task", "rights2"]).await?;
    fixture.same_rows("rights").await?;
    dmctl.ok(&["stop-task", "rights2"]).await?;

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn other_columns_in_the_target() -> Result<()> {
    let fixture = &start().await?;
    let dmctl = fixture.dmctl();
    let mut wrong = Vec::new();

    // (name, columns of the target table, whether the copy can fill it)
    for (name, columns, fits) in [
        ("cols_less", "id INT PRIMARY KEY", false),
        ("cols_more", "id INT PRIMARY KEY, v VARCHAR(64), extra INT DEFAULT 3", true),
        ("cols_need", "id INT PRIMARY KEY, v VARCHAR(64), extra INT NOT NULL", false),
        ("cols_narrow", "id INT PRIMARY KEY, v VARCHAR(2)", false),
        ("cols_order", "v VARCHAR(64), id INT PRIMARY KEY", true),
    ] {
        fixture.make_rows(name, 5).await?;
        fixture
            .at_target(&[
                &format!("CREATE DATABASE {name}"),
                &format!("CREATE TABLE {name}.t ({columns})"),
            ])
            .await?;

        let file =
            fixture.file(&format!("{name}.yaml"), &fixture.task(name, "all", &["src"], name))?;
        let answer = dmctl.json(&["start-task", &file]).await?;
        if fits {
            let found = wait::until("five rows", SOON, || async {
                Ok((rows(&fixture.target, &format!("SELECT COUNT(*), COUNT(v) FROM {name}.t"))
                    .await?
                    == ["5", "5"])
                .then_some(()))
            });
            if let Err(error) = found.await {
                wrong.push(format!("{name}: {answer:#} {error:#}"));
            }
        } else {
            match fixture.wait_error(name).await {
                Ok(error) => {
                    println!(
                        "{name}: {} {} {}",
                        error["ErrCode"], error["Message"], error["RawCause"]
                    );
                    if error["ErrCode"] == 50000 || error["Workaround"] == "" {
                        wrong.push(format!("{name}: {error:#}"));
                    }
                }
                Err(error) => wrong.push(format!("{name}: {answer:#} {error:#}")),
            }
        }

        dmctl.json(&["stop-task", name]).await?;
    }

    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_refuses_rows() -> Result<()> {
    let fixture = &start().await?;
    let dmctl = fixture.dmctl();
    fixture.make_rows("taken", 5).await?;
    fixture.start_task("taken", "all", &["src"], "taken").await?;
    fixture.wait_stage("taken", "Running", "Sync").await?;

    fixture.at_target(&["INSERT INTO taken.t VALUES (100, 'by hand')"]).await?;
    fixture.add_rows("taken", 100, 1).await?;
    let error = fixture.wait_error("taken").await?;
    ensure!(error["ErrScope"] == "downstream" && error.to_string().contains("1062"), "{error:#}");

    println!(
        "a row that is there: {} {} {}",
        error["ErrCode"], error["Message"], error["Workaround"]
    );
    fixture.at_target(&["DELETE FROM taken.t WHERE id = 100"]).await?;
    dmctl.ok(&["resume-task", "taken"]).await?;
    fixture.same_rows("taken").await?;

    // the target table is renamed
    fixture.at_target(&["RENAME TABLE taken.t TO taken.away"]).await?;
    fixture.at_source(&["DELETE FROM taken.t WHERE id = 1"]).await?;

    let error = fixture.wait_error("taken").await?;
    println!(
        "a table that is gone: {} {} {}",
        error["ErrCode"], error["Message"], error["Workaround"]
    );

    fixture.at_target(&["RENAME TABLE taken.away TO taken.t"]).await?;
    dmctl.ok(&["resume-task", "taken"]).await?;
    fixture.same_rows("taken").await?;
    dmctl.ok(&["stop-task", "taken"]).await?;

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_on_every_port() -> Result<()> {
    let fixture = &mut start().await?;

    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpStream,
    };

    let master = fixture.cluster.master_names().remove(0);
    let worker = fixture.cluster.worker_names().remove(0);
    let addrs = [
        fixture.cluster.master_addr(&master)?,
        fixture.cluster.peer_addr(&master)?,
        fixture.cluster.worker_addr(&worker)?,
    ];
    let mut noise = vec![0; 100_000];
    StdRng::seed_from_u64(7).fill_bytes(&mut noise);

    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    let frame = |kind: u8, length: [u8; 3], stream: u32| {
        let mut bytes = preface.clone();
        bytes.extend([0, 0, 0, 4, 0, 0, 0, 0, 0]);
        bytes.extend(length);
        bytes.extend([kind, 5]);
        bytes.extend(stream.to_be_bytes());
        bytes.extend([0xff; 64]);
        bytes
    };
    let messages: Vec<Vec<u8>> = vec![
        noise,
        vec![0; 65_536],
        b"GET /../../etc/passwd HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(),
        b"POST /dm.Master/StartTask HTTP/1.1\r\nContent-Length: 99999999999\r\n\r\n".to_vec(),
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03".to_vec(),
        frame(1, [0, 0, 64], 1),
        frame(0, [0xff, 0xff, 0xff], 1),
        frame(9, [0, 0, 0], 0),
        preface,
        Vec::new(),
    ];

    for addr in &addrs {
        for message in &messages {
            let mut stream = TcpStream::connect(addr).await?;

            // the server may close the connection while we write
            let _ = stream.write_all(message).await;
            let mut answer = vec![0; 1024];
            let _ = tokio::time::timeout(
                std::time::Duration::from_millis(50),
                stream.read(&mut answer),
            )
            .await;
        }
    }

    // connections that stay open without a request
    let mut silent = Vec::new();
    for addr in &addrs {
        for _ in 0..50 {
            silent.push(TcpStream::connect(addr).await?);
        }
    }

    for name in [&master, &worker] {
        ensure!(
            fixture.cluster.process(name)?.is_running(),
            "{name} died:\n{}",
            fixture.cluster.process(name)?.log_tail(20)
        );
        let log = std::fs::read_to_string(&fixture.cluster.process(name)?.log)?;
        ensure!(!log.contains("panicked"), "{name} panicked:\n{log}");
    }

    fixture.make_rows("garbage", 3).await?;
    fixture.start_task("garbage", "all", &["src"], "garbage").await?;
    fixture.same_rows("garbage").await?;
    fixture.dmctl().ok(&["stop-task", "garbage"]).await?;
    drop(silent);

    Ok(())
}

/// This must be the last case, because it ends the worker.
#[tokio::test(flavor = "multi_thread")]
async fn no_worker_for_a_source() -> Result<()> {
    let fixture = &mut start().await?;
    let dmctl = fixture.dmctl();
    fixture.make_rows("unbound", 3).await?;
    fixture.cluster.process("worker1")?.kill()?;
    wait::until("the source to be unbound", SOON, || async {
        Ok(fixture.worker_of("src").await?.is_empty().then_some(()))
    })
    .await?;

    let file =
        fixture.file("unbound.yaml", &fixture.task("unbound", "all", &["src"], "unbound"))?;
    refused(&dmctl.json(&["start-task", &file]).await?, 46009)?;

    let file = fixture.file("src-late.yaml", &fixture.source_text("late"))?;
    let answer = dmctl.ok(&["operate-source", "create", &file]).await?;
    ensure!(answer["sources"][0]["worker"] == "", "{answer:#}");
    ensure!(
        answer["sources"][0]["msg"].as_str().is_some_and(|msg| msg.contains("no free worker")),
        "{answer:#}"
    );

    let status = dmctl.json(&["query-status"]).await?;
    ensure!(status["sources"][0]["sourceStatus"]["worker"] == "source not bound", "{status:#}");
    ensure!(status["sources"][0]["result"] == false, "{status:#}");

    Ok(())
}
