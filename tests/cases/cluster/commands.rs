//! dmctl and the command lines of the programs: what they print, their exit codes, and what they
//! refuse.

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Server, ServerKind, ServerOptions,
    cluster::{Options, dmctl::run_program},
    wait,
};
use serde_json::Value;

use super::fixture::{Fixture, SOON, has_code, refused, rows, source_text, task_text};

const KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

async fn start() -> Result<Fixture> {
    Fixture::start_with(ServerKind::MySql, |folder| {
        let key = folder.join("secret.key");
        std::fs::write(&key, KEY)?;
        // the connections are not encrypted, so the masters do not send their key, and workers have
        // it in a file
        let with_key = vec![format!("--secret-key-path={}", key.display())];
        Ok(Options { master_args: with_key.clone(), worker_args: with_key, ..Options::default() })
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_and_samples() -> Result<()> {
    let fixture = &start().await?;
    for program in ["dm-master", "dm-worker", "dmctl"] {
        for option in ["-V", "--version", "-version"] {
            let out = run_program(program, &[option], "", fixture.folder()).await?;
            ensure!(out.code == Some(0), "{program} {option}: {out:?}");
            ensure!(out.stdout.starts_with("Release Version: v"), "{program} {option}: {out:?}");
        }
        let out = run_program(program, &["--help"], "", fixture.folder()).await?;
        ensure!(out.code == Some(0) && out.stdout.contains("Usage"), "{program} --help: {out:?}");
    }

    for (program, key) in [("dm-master", "master-addr"), ("dm-worker", "worker-addr")] {
        for option in ["-print-sample-config", "--print-sample-config"] {
            let out = run_program(program, &[option], "", fixture.folder()).await?;
            ensure!(out.code == Some(0) && out.stdout.contains(key), "{program} {option}: {out:?}");
        }
    }

    for option in ["-p", "--print-sample-config", "-print-sample-config"] {
        let out = run_program("dmctl", &["operate-source", option], "", fixture.folder()).await?;
        ensure!(
            out.code == Some(0) && out.stdout.contains("source-id"),
            "operate-source {option}: {out:?}"
        );
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_codes_and_spellings() -> Result<()> {
    let fixture = &start().await?;
    let dmctl = fixture.dmctl();
    let first = fixture.cluster.master_addrs()[0].clone();
    let dead = format!("127.0.0.1:{}", dm_tests::process::free_port()?);

    // (arguments, exit code, text in the standard output or error)
    let cases: &[(&[&str], i32, &str)] = &[
        (&["--master-addr", &first, "list-member", "-l"], 0, "\"leader\""),
        (&["-master-addr", &first, "list-member", "-leader"], 0, "\"leader\""),
        (
            &["--master-addr", &format!("{dead},{first}"), "list-member", "--leader"],
            0,
            "\"leader\"",
        ),
        (
            &["--master-addr", &format!("http://{first}"), "list-member", "--leader"],
            0,
            "\"leader\"",
        ),
        (&["--master-addr", &dead, "list-member"], 1, "Error: can't connect to"),
        (&["--master-addr", &first, "no-such-command"], 1, "unknown command \"no-such-command\""),
        (&["--master-addr", &first, "config", "taks"], 1, "Did you mean `task`?"),
        (&["--master-addr", &first, "start-task"], 1, "Usage: dmctl start-task"),
        (&["--master-addr", &first, "start-task", "nowhere.yaml"], 1, "nowhere.yaml"),
        (&["--master-addr", &first, "--no-such-option", "list-member"], 1, "Error: "),
        (&["--master-addr", &first, "--rpc-timeout", "soon", "list-member"], 1, "soon"),
        (&["--master-addr", &first, "--config", "nowhere.toml", "list-member"], 1, "nowhere.toml"),
        (&["list-member"], 1, "--master-addr"),
        (
            &["--master-addr", &first, "operate-source", "update", "x.yaml"],
            1,
            "error in get file content",
        ),
        (
            &["--master-addr", &first, "list-member", "--leader=true", "--worker=false"],
            0,
            "\"leader\"",
        ),
        (&["--master-addr", &first, "binlog", "replace", "t", "no", "SQL"], 1, "code=11006:"),
        (&["--master-addr", &first, "binlog", "skip", "t", "-b", "nonsense"], 1, "code=11118:"),
        (&["--master-addr", &first, "query-status", "nobody"], 0, "\"result\": false"),
        (
            &["--master-addr", &first, "--strict-exit", "query-status", "nobody"],
            1,
            "\"result\": false",
        ),
    ];

    for (words, code, has) in cases {
        let out = run_program("dmctl", words, "", fixture.folder()).await?;
        let text = format!("{}{}", out.stdout, out.stderr);
        ensure!(
            out.code == Some(*code) && text.contains(has),
            "dmctl {words:?} should end with {code} and say {has}: {out:?}"
        );
    }

    let file = fixture.file("dmctl.toml", &format!("master-addr = \"{first}\"\n"))?;
    let out = run_program("dmctl", &["--config", &file, "list-member", "-l"], "", fixture.folder())
        .await?;
    ensure!(out.code == Some(0), "{out:?}");

    // options have priority over the file, which may be incomplete
    let file = fixture.file(
        "dmctl-part.toml",
        "rpc-timeout = \"1m\"\ncharset = 'utf8'\ncert-allowed-cn = ['dm']\n",
    )?;

    let words = ["--config", &file, "-master-addr", &first, "list-member", "-l"];
    let out = run_program("dmctl", &words, "", fixture.folder()).await?;
    ensure!(out.code == Some(0), "{out:?}");
    ensure!(
        ["`charset` is ignored", "`cert-allowed-cn` is ignored"]
            .iter()
            .all(|it| out.stderr.contains(it)),
        "{out:?}"
    );

    let file =
        fixture.file("dmctl-bad.toml", &format!("master-addr = \"{first}\"\nmaster-adr = 3\n"))?;
    let out = run_program("dmctl", &["--config", &file, "list-member", "-l"], "", fixture.folder())
        .await?;
    ensure!(out.code == Some(1) && out.stderr.contains("master-adr"), "{out:?}");

    let unknown = dmctl.json(&["query-status", "nobody"]).await?;
    ensure!(unknown["msg"] == "task nobody has no source or not exist", "{unknown:#}");
    watch_repeats_until_nobody_reads(&first).await
}

async fn watch_repeats_until_nobody_reads(master: &str) -> Result<()> {
    let dmctl = dm_tests::process::binary("dmctl")?;
    let line = format!(
        "'{}' --master-addr {master} query-status -w nobody | grep -m 2 'not exist'",
        dmctl.display()
    );

    let run = tokio::process::Command::new("bash")
        .args(["-o", "pipefail", "-c", &line])
        .kill_on_drop(true)
        .output();
    let out = tokio::time::timeout(SOON, run).await.context("the watch does not end")??;
    ensure!(
        out.status.success() && String::from_utf8_lossy(&out.stdout).lines().count() == 2,
        "{out:?}"
    );

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unbuilt_commands_say_so() -> Result<()> {
    let fixture = &start().await?;
    let out = fixture.dmctl().run(&["decrypt", "a"]).await?;
    ensure!(out.code == Some(1) && out.stderr.contains("not implemented yet"), "{out:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn list_member() -> Result<()> {
    let fixture = &start().await?;
    let dmctl = fixture.dmctl();

    // each master records its own addresses as soon as there is a leader
    let all = wait::until("client addresses", SOON, || async {
        let all = dmctl.ok(&["list-member"]).await?;
        let masters = all["members"][1]["master"]["masters"].as_array().context("masters")?;
        Ok(masters.iter().all(|master| master["clientURLs"][0].is_string()).then(|| all.clone()))
    })
    .await?;
    let members = all["members"].as_array().context("members")?;
    ensure!(members.len() == 3, "{all:#}");

    let leader = members[0]["leader"]["name"].as_str().unwrap_or_default().to_owned();
    ensure!(
        fixture.cluster.master_addr(&leader)?
            == members[0]["leader"]["addr"].as_str().unwrap_or_default()
    );

    let masters = members[1]["master"]["masters"].as_array().context("masters")?;
    ensure!(masters.len() == 3, "{all:#}");
    for master in masters {
        ensure!(master["alive"] == true, "{master:#}");
        ensure!(master["memberID"].is_string(), "{master:#}");

        for urls in ["peerURLs", "clientURLs"] {
            ensure!(
                master[urls][0].as_str().is_some_and(|url| url.starts_with("http://127.0.0.1:")),
                "{master:#}"
            );
        }
    }

    let workers = members[2]["worker"]["workers"].as_array().context("workers")?;
    ensure!(workers.len() == 2, "{all:#}");

    for worker in workers {
        ensure!(worker["stage"] == "free" && worker["source"] == "", "{worker:#}");
    }

    let one = dmctl.ok(&["list-member", "-w", "-n", "worker2"]).await?;
    ensure!(one["members"].as_array().is_some_and(|members| members.len() == 1), "{one:#}");

    let found = &one["members"][0]["worker"]["workers"];
    ensure!(
        found.as_array().is_some_and(|workers| workers.len() == 1) && found[0]["name"] == "worker2",
        "{one:#}"
    );

    let text = dmctl.run(&["list-member", "--master"]).await?.stdout;
    ensure!(
        text.starts_with(
            "{\n    \"result\": true,\n    \"msg\": \"\",\n    \"members\": [\n        {"
        ),
        "{text}"
    );

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn operate_source() -> Result<()> {
    let fixture = &start().await?;
    let dmctl = fixture.dmctl();
    let empty = dmctl.ok(&["operate-source", "show"]).await?;
    ensure!(empty["sources"].as_array().is_some_and(Vec::is_empty), "{empty:#}");

    // uses the printed example with a real connection; the paths in its comments are not files
    let sample = dmctl.run(&["operate-source", "-p"]).await?.stdout;
    let text = sample
        .replace("mysql-replica-01", "src-1")
        .replace("port: 3306", &format!("port: {}", fixture.source.port()))
        .replace("\"root\"", "\"dm\"")
        .replace("password: \"\"", "password: \"dm\"");

    let file = fixture.file("src-1.yaml", &text)?;
    let created = dmctl.ok(&["operate-source", "create", &file]).await?;
    let element = &created["sources"][0];
    ensure!(
        element["source"] == "src-1"
            && element["worker"].as_str().is_some_and(|w| w.starts_with("worker")),
        "{created:#}"
    );
    refused(&dmctl.json(&["operate-source", "create", &file]).await?, 46007)?;

    // one of the two sources cannot be reached, so none is created
    let good = fixture.file("src-good.yaml", &fixture.source_text("src-good"))?;
    let port = dm_tests::process::free_port()?;
    let text = fixture
        .source_text("src-bad")
        .replace(&format!("port: {}", fixture.source.port()), &format!("port: {port}"));
    let bad = fixture.file("src-bad.yaml", &text)?;

    let answer = dmctl.json(&["operate-source", "create", &good, &bad]).await?;
    ensure!(
        answer["result"] == false
            && answer["msg"].as_str().is_some_and(|msg| msg.contains(&port.to_string())),
        "{answer:#}"
    );

    has_code(answer["msg"].as_str().unwrap_or_default(), 10001)?;
    let shown = dmctl.ok(&["operate-source", "show"]).await?;
    ensure!(shown["sources"].as_array().is_some_and(|sources| sources.len() == 1), "{shown:#}");

    // selected by id and by file
    for (which, n_sources) in
        [("-ssrc-1", 1), ("--source=nobody", 0), (file.as_str(), 1), (good.as_str(), 0)]
    {
        let shown = dmctl.ok(&["operate-source", "show", which]).await?;
        ensure!(
            shown["sources"].as_array().is_some_and(|sources| sources.len() == n_sources),
            "{which}: {shown:#}"
        );
    }

    // moved to a chosen worker
    for worker in ["worker1", "worker2"] {
        let id = format!("src-{worker}");
        let file = fixture.file(&format!("{id}.yaml"), &fixture.source_text(&id))?;
        let created = dmctl.ok(&["operate-source", "create", &file, "-w", worker]).await?;
        ensure!(created["sources"][0]["worker"] == worker, "{created:#}");
        let bound = dmctl.ok(&["list-member", "-w", "-n", worker]).await?;
        ensure!(bound["members"][0]["worker"]["workers"][0]["stage"] == "bound", "{bound:#}");
        dmctl.ok(&["operate-source", "stop", &id]).await?;
    }

    let answer = dmctl.json(&["operate-source", "create", &good, "-w", "nobody"]).await?;
    ensure!(answer["result"] == false, "{answer:#}");

    // by file and by id; the second time is refused
    dmctl.ok(&["operate-source", "stop", &file]).await?;
    let gone = dmctl.json(&["operate-source", "stop", "src-1"]).await?;
    refused(&gone, 46008)
}

#[tokio::test(flavor = "multi_thread")]
async fn check_task() -> Result<()> {
    let fixture = &start().await?;
    fixture.create_source("check").await?;
    fixture.make_rows("check_ok", 3).await?;
    fixture
        .at_source(&[
            "CREATE DATABASE check_no_key COLLATE utf8mb4_general_ci",
            "CREATE TABLE check_no_key.t (id INT, v INT)",
        ])
        .await?;

    let dmctl = fixture.dmctl();
    let file =
        fixture.file("check.yaml", &fixture.task("check", "all", &["check"], "check_no_key"))?;
    let printed = dmctl.run(&["check-task", &file]).await?.stdout;
    ensure!(
        printed.contains("\n    \tdetail: {\n\t\t\"results\": [\n"),
        "for people to read, as DM prints it: {printed}"
    );

    let warned = dmctl.json(&["check-task", &file]).await?;
    ensure!(warned["result"] == true, "{warned:#}");

    let msg = warned["msg"].as_str().unwrap_or_default();
    let listing: Value =
        serde_json::from_str(&msg[msg.find('{').context("JSON in the message")?..])?;
    ensure!(listing["summary"]["passed"] == true, "{listing:#}");

    for key in ["total", "successful", "failed", "warning"] {
        ensure!(listing["summary"][key].is_number(), "{key} in {listing:#}");
    }

    let results = listing["results"].as_array().context("results")?;
    ensure!(
        results.iter().any(|one| one["name"] == "table structure compatibility check"),
        "{listing:#}"
    );
    ensure!(
        results.iter().all(|one| one["state"] != "success"),
        "only failures and warnings are listed: {listing:#}"
    );

    // -w limits the number of warnings
    let none = dmctl.json(&["check-task", &file, "-w", "1", "-e", "1"]).await?;
    ensure!(none["result"] == true, "{none:#}");

    // a check that fails
    fixture
        .source
        .execute_as_root(&[
            "CREATE USER 'poor'@'%' IDENTIFIED BY 'poor'",
            "GRANT SELECT ON check_ok.* TO 'poor'@'%'",
        ])
        .await?;

    let text = source_text("poor", &fixture.source).replace("\"dm\"", "\"poor\"");
    let source = fixture.file("poor.yaml", &text)?;
    dmctl.ok(&["operate-source", "create", &source]).await?;

    let file = fixture
        .file("check-poor.yaml", &fixture.task("check-poor", "all", &["poor"], "check_ok"))?;
    let failed = dmctl.json(&["check-task", &file]).await?;
    refused(&failed, 26005)?;

    let msg = failed["msg"].as_str().unwrap_or_default();
    ensure!(msg.contains("REPLICATION SLAVE"), "{failed:#}");

    let started = dmctl.json(&["start-task", &file]).await?;
    ensure!(started["result"] == false && started["msg"] == "", "{started:#}");

    has_code(started["checkResult"].as_str().unwrap_or_default(), 26005)?;
    let status = dmctl.json(&["query-status", "check-poor"]).await?;
    ensure!(status["result"] == false, "nothing was left of a refused task: {status:#}");

    dmctl.ok(&["operate-source", "stop", "poor"]).await?;
    dmctl.ok(&["operate-source", "stop", "check"]).await?;

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn start_task_refuses() -> Result<()> {
    let fixture = &start().await?;
    let dmctl = fixture.dmctl();
    fixture.create_source("refuse").await?;
    fixture.make_rows("refuse", 3).await?;

    let unknown =
        fixture.file("unknown.yaml", &fixture.task("refuse", "all", &["nobody"], "refuse"))?;
    refused(&dmctl.json(&["start-task", &unknown]).await?, 20031)?;
    refused(&dmctl.json(&["check-task", &unknown]).await?, 20031)?;

    let good =
        fixture.file("refuse-task.yaml", &fixture.task("refuse", "all", &["refuse"], "refuse"))?;
    let answer = dmctl.json(&["start-task", "-s", "nobody", &good]).await?;
    ensure!(answer["sources"][0]["msg"] == "source not found in task's config", "{answer:#}");
    refused(&dmctl.json(&["start-task", "--start-time", "yesterday", &good]).await?, 60011)?;

    let started = dmctl.ok(&["start-task", &good]).await?;
    ensure!(started["checkResult"].as_str().is_some_and(|text| !text.is_empty()), "{started:#}");
    ensure!(started["sources"][0]["source"] == "refuse", "{started:#}");

    for words in [
        &["start-task", &good][..],
        &["start-task", "--remove-meta", &good],
        &["start-task", "-s", "refuse", &good],
    ] {
        refused(&dmctl.json(words).await?, 46014).with_context(|| format!("{words:?}"))?;
    }

    // a source with a task cannot be removed
    refused(&dmctl.json(&["operate-source", "stop", "refuse"]).await?, 46010)?;
    for command in ["pause-task", "resume-task", "stop-task"] {
        let answer = dmctl.json(&[command, "nobody"]).await?;
        ensure!(answer["result"] == false, "{answer:#}");
        ensure!(
            answer["msg"]
                == "task nobody has no source or not exist, please check the task name and status",
            "{answer:#}"
        );

        let out = dmctl.run(&[command]).await?;
        ensure!(out.code == Some(1), "{command} without task and source: {out:?}");

        let answer = dmctl.json(&[command, "-s", "rufuse"]).await?;
        ensure!(
            answer["result"] == false && answer["msg"] == "sources [rufuse] haven't been added",
            "{answer:#}"
        );
    }

    // a file can be given instead of the task's name
    let stopped = dmctl.ok(&["stop-task", &good]).await?;
    ensure!(stopped["op"] == "Delete", "{stopped:#}");
    dmctl.ok(&["operate-source", "stop", "refuse"]).await?;

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn config() -> Result<()> {
    let fixture = &start().await?;
    let dmctl = fixture.dmctl();
    fixture.create_source("conf").await?;
    fixture.make_rows("conf", 3).await?;

    let text = fixture.task("conf", "all", &["conf"], "conf");
    let file = fixture.file("conf-task.yaml", &text)?;
    dmctl.ok(&["start-task", &file]).await?;

    let shown = dmctl.ok(&["config", "task", "conf"]).await?;
    let cfg = shown["cfg"].as_str().context("cfg")?;
    ensure!(cfg.contains("password: '******'") && !cfg.contains("password: \"dm\""), "{cfg}");
    ensure!(cfg.replace("'******'", "\"dm\"") == text, "the user's text with its comments: {cfg}");

    let shown = dmctl.ok(&["config", "source", "conf"]).await?;
    let cfg = shown["cfg"].as_str().context("cfg")?;
    ensure!(
        cfg.contains("******") && !cfg.contains("password: \"dm\"") && cfg.contains("# a source"),
        "{cfg}"
    );
    ensure!(cfg.contains("flavor: mysql") && cfg.contains("server-id: "), "filled in: {cfg}");

    // DM 2.0 had other names for these commands
    for words in [
        &["config", "task", "conf", "-p"][..],
        &["get-config", "task", "conf", "-f"],
        &["get-task-config", "conf", "-f"],
    ] {
        let file = format!("{}.yaml", words[0]);
        let answer = dmctl.ok(&[words, &[&file]].concat()).await?;
        ensure!(
            answer["msg"] == format!("write config to file {file} succeed") && answer["cfg"] == "",
            "{answer:#}"
        );

        let written = std::fs::read_to_string(fixture.folder().join(file))?;
        ensure!(written.contains("name: \"conf\"") && written.contains("******"), "{written}");
    }

    let old = dmctl.json(&["handle-error", "nobody", "skip"]).await?;
    ensure!(
        old == dmctl.json(&["binlog", "skip", "nobody"]).await? && old["result"] == false,
        "{old:#}"
    );

    for kind in ["task", "source"] {
        let answer = dmctl.json(&["config", kind, "nobody"]).await?;
        ensure!(
            answer["result"] == false && answer["msg"] == format!("{kind} not found"),
            "{answer:#}"
        );
    }

    dmctl.ok(&["stop-task", "conf"]).await?;
    dmctl.ok(&["operate-source", "stop", "conf"]).await?;

    Ok(())
}

/// Another user for the source and another filter for the task, while rows arrive.
#[tokio::test(flavor = "multi_thread")]
async fn updates_while_tasks_run() -> Result<()> {
    let fixture = &start().await?;
    let dmctl = fixture.dmctl();
    fixture.create_source("upd").await?;
    fixture.make_rows("upd", 5).await?;

    let text = fixture.task("upd", "all", &["upd"], "upd");
    dmctl.ok(&["start-task", &fixture.file("upd.yaml", &text)?]).await?;
    fixture.wait_stage("upd", "Running", "Sync").await?;

    fixture
        .source
        .execute_as_root(&[
            "CREATE USER 'other'@'%' IDENTIFIED BY 'other'",
            "GRANT ALL ON *.* TO 'other'@'%'",
        ])
        .await?;

    let source = fixture.source_text("upd").replace("\"dm\"", "\"other\"");
    let wrong = fixture
        .file("upd-wrong.yaml", &source.replace("password: \"other\"", "password: \"no\""))?;
    refused(&dmctl.json(&["operate-source", "update", &wrong]).await?, 10001)?;

    fixture.add_rows("upd", 100, 3).await?;
    fixture.same_rows("upd").await?;
    dmctl.ok(&["operate-source", "update", &fixture.file("upd-source.yaml", &source)?]).await?;
    fixture.add_rows("upd", 200, 3).await?;
    fixture.same_rows("upd").await?;

    let sql = "SELECT COUNT(*) FROM information_schema.processlist \
               WHERE user = 'other' AND command LIKE 'Binlog Dump%'";
    ensure!(rows(&fixture.source, sql).await? == ["1"], "replication reads as the new user");

    let filtered = text.replace(
        "mydumper-config-name: \"d\"",
        "mydumper-config-name: \"d\"\n    filter-rules: [\"keep\"]",
    ) + "filters:\n  keep: {schema-pattern: \"upd\", table-pattern: \"*\", events: [\"delete\"], \
         action: Ignore}\n";
    let file = fixture.file("upd-filtered.yaml", &filtered)?;
    let told = dmctl.ok(&["config", "task", "update", &file, "--dry-run"]).await?;
    ensure!(told["changes"].as_array().is_some_and(|changes| !changes.is_empty()), "{told:#}");

    let shown = dmctl.ok(&["config", "task", "upd"]).await?;
    ensure!(
        !shown["cfg"].as_str().unwrap_or_default().contains("filter-rules"),
        "only told: {shown:#}"
    );

    dmctl.ok(&["config", "task", "update", &file]).await?;
    fixture
        .at_source(&["DELETE FROM upd.t WHERE id = 1", "INSERT INTO upd.t VALUES (300, 'after')"])
        .await?;
    wait::until("the row after the update", SOON, || async {
        let kept = rows(&fixture.target, "SELECT COUNT(*) FROM upd.t WHERE id IN (1, 300)").await?;
        Ok((kept == ["2"]).then_some(()))
    })
    .await?;

    let other = filtered.replace("task-mode: all", "task-mode: incremental");
    refused(&dmctl.json(&["update-task", &fixture.file("upd-mode.yaml", &other)?]).await?, 60321)?;

    dmctl.ok(&["stop-task", "upd"]).await?;
    dmctl.ok(&["operate-source", "stop", "upd"]).await?;

    Ok(())
}

/// The privileges in docs/move/grants.md are sufficient for a task with foreign keys, and the
/// precheck gives no warning about privileges. Only a MySQL target needs REFERENCES.
#[tokio::test(flavor = "multi_thread")]
async fn exactly_the_grants_of_the_page() -> Result<()> {
    let fixture = &start().await?;
    let page = include_str!("../../../docs/move/grants.md");
    let (page, _) = page.split_once("## TiDB").context("the grants for other servers")?;
    let (source, target) = page.split_once("## Target").context("two halves")?;

    let mysql =
        Server::start(ServerKind::MySql, ServerOptions::default().with_server_id(3)).await?;
    for (half, server) in [(source, &fixture.source), (target, &fixture.target), (target, &mysql)] {
        let is_for_all = |line: &&str| !line.contains("only where");
        for line in half
            .lines()
            .filter(|line| line.starts_with("CREATE USER") || line.starts_with("GRANT"))
            .filter(is_for_all)
        {
            let sql = line
                .split("--")
                .next()
                .unwrap_or_default()
                .trim()
                .trim_end_matches(';')
                .replace("'dm'", "'page'");
            server
                .execute_as_root(&[&sql.replace('…', "page")])
                .await
                .with_context(|| sql.clone())?;
        }
    }

    let dmctl = fixture.dmctl();
    let source = fixture.source_text("page").replace("\"dm\"", "\"page\"");
    dmctl.ok(&["operate-source", "create", &fixture.file("page.yaml", &source)?]).await?;
    fixture.make_rows("shop_page", 5).await?;
    fixture
        .at_source(&[
            "CREATE TABLE shop_page.child (id INT PRIMARY KEY, t INT, FOREIGN KEY (t) \
             REFERENCES shop_page.t (id))",
            "INSERT INTO shop_page.child VALUES (1, 1)",
        ])
        .await?;

    for (first, target) in [(100, &fixture.target), (200, &mysql)] {
        let name = format!("page{first}");
        let text =
            task_text(&name, "all", &["page"], "shop_page", target).replace("\"dm\"", "\"page\"");
        let started = dmctl.ok(&["start-task", &fixture.file("page-task.yaml", &text)?]).await?;
        ensure!(
            !started["checkResult"].as_str().unwrap_or_default().contains("lack of"),
            "{started:#}"
        );

        fixture.wait_stage(&name, "Running", "Sync").await?;
        fixture.add_rows("shop_page", first, 3).await?;

        let same =
            || dm_tests::contents::same((&fixture.source, "shop_page"), (target, "shop_page"));
        wait::until("the same rows", SOON, || async { Ok(same().await.ok()) }).await?;
        dmctl.ok(&["stop-task", &name]).await?;
    }

    dmctl.ok(&["operate-source", "stop", "page"]).await?;

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypt() -> Result<()> {
    let fixture = &start().await?;
    let dmctl = fixture.dmctl();
    let out = dmctl.run(&["encrypt", "dm"]).await?;
    ensure!(out.code == Some(0), "{out:?}");

    let cipher = out.stdout.trim();
    ensure!(!cipher.is_empty() && cipher != "dm" && !cipher.contains('\n'), "{out:?}");

    let again = dmctl.run(&["encrypt", "dm"]).await?;
    ensure!(
        again.stdout.trim() != cipher,
        "twice the same ciphertext tells equal passwords apart from others"
    );

    let with = |text: String| text.replace("password: \"dm\"", &format!("password: \"{cipher}\""));
    let file = fixture.file("enc.yaml", &with(fixture.source_text("enc")))?;
    dmctl.ok(&["operate-source", "create", &file]).await?;
    fixture.make_rows("enc", 5).await?;

    let file = fixture.file("enc-task.yaml", &with(fixture.task("enc", "all", &["enc"], "enc")))?;
    dmctl.ok(&["start-task", &file]).await?;
    fixture.wait_stage("enc", "Running", "Sync").await?;

    fixture.add_rows("enc", 100, 5).await?;
    fixture.same_rows("enc").await?;
    let shown = dmctl.ok(&["config", "task", "enc"]).await?;
    ensure!(!shown["cfg"].as_str().unwrap_or_default().contains(cipher), "{shown:#}");

    dmctl.ok(&["stop-task", "enc"]).await?;
    dmctl.ok(&["operate-source", "stop", "enc"]).await?;

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn standard_input() -> Result<()> {
    let fixture = &start().await?;
    let addr = format!("--master-addr={}", fixture.cluster.master_addrs().join(","));
    let good = "# a comment\n\nlist-member -l\noperate-source show\nexit\nno-such-command\n";
    let out = run_program("dmctl", &[&addr], good, fixture.folder()).await?;
    ensure!(out.code == Some(0), "{out:?}");
    ensure!(out.stdout.contains("\"leader\"") && out.stdout.contains("\"sources\""), "{out:?}");

    let bad = "no-such-command\nlist-member -l\nquery-status \"open\n";
    let out = run_program("dmctl", &[&addr], bad, fixture.folder()).await?;
    ensure!(out.code == Some(1), "{out:?}");
    ensure!(
        out.stderr.contains("no-such-command") && out.stdout.contains("\"leader\""),
        "goes on after an error: {out:?}"
    );

    Ok(())
}

/// The target is frozen, so the first request is still in its precheck when the second one arrives.
#[tokio::test(flavor = "multi_thread")]
async fn one_operation_on_a_task_at_a_time() -> Result<()> {
    let fixture = &start().await?;
    let dmctl = fixture.dmctl();
    fixture.create_source("latch").await?;
    fixture.make_rows("latch", 3).await?;

    let file =
        fixture.file("latch-task.yaml", &fixture.task("latch", "all", &["latch"], "latch"))?;
    fixture.target.freeze()?;

    let first = {
        let dmctl = dmctl.clone();
        let file = file.clone();

        tokio::spawn(async move {
            // The second command holds the latch for a moment, too, and may come first.
            wait::until("the first to be accepted", 2 * SOON, || async {
                let answer = dmctl.json(&["start-task", &file]).await?;
                Ok((!answer["msg"].as_str().is_some_and(|msg| msg.contains("code=46024:")))
                    .then_some(answer))
            })
            .await
        })
    };

    let second = wait::until("the second to be refused", SOON, || async {
        let answer = dmctl.json(&["pause-task", "latch"]).await?;
        Ok(answer["msg"].as_str().is_some_and(|msg| msg.contains("code=46024:")).then_some(answer))
    })
    .await;

    fixture.target.thaw()?;
    refused(&second?, 46024)?;

    let first = first.await??;
    ensure!(first["result"] == true, "the first goes on when the target answers: {first:#}");

    dmctl.ok(&["stop-task", "latch"]).await?;
    dmctl.ok(&["operate-source", "stop", "latch"]).await?;

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_member() -> Result<()> {
    let fixture = &mut start().await?;
    let dmctl = fixture.dmctl();
    refused(&dmctl.json(&["offline-member", "--worker", "-n", "worker2"]).await?, 46005)?;

    let out = dmctl.run(&["offline-member", "-w", "-n", "nobody"]).await?;
    ensure!(out.code == Some(1) && out.stdout.contains("\"result\": false"), "{out:?}");
    ensure!(out.stderr.starts_with("Error: offline member failed: [code="), "{out:?}");

    fixture.cluster.process("worker2")?.kill()?;
    wait::until("worker2 to be offline", SOON, || async {
        let answer = dmctl.ok(&["list-member", "-w", "-n", "worker2"]).await?;
        Ok((answer["members"][0]["worker"]["workers"][0]["stage"] == "offline").then_some(()))
    })
    .await?;

    dmctl.ok(&["offline-member", "--worker", "-n", "worker2"]).await?;
    let answer = dmctl.ok(&["list-member", "-w"]).await?;
    ensure!(
        answer["members"][0]["worker"]["workers"]
            .as_array()
            .is_some_and(|workers| workers.len() == 1),
        "{answer:#}"
    );

    // a master: it is removed from the group, and the others continue
    let leader = fixture.cluster.wait_leader(SOON).await?;
    let follower = fixture
        .cluster
        .master_names()
        .into_iter()
        .find(|name| *name != leader)
        .context("find a follower")?;
    fixture.cluster.process(&follower)?.kill()?;
    dmctl.ok(&["offline-member", "--master", "-n", &follower]).await?;

    let answer = dmctl.ok(&["list-member", "-m"]).await?;
    ensure!(
        answer["members"][0]["master"]["masters"]
            .as_array()
            .is_some_and(|masters| masters.len() == 2),
        "{answer:#}"
    );

    let text = task_text("later", "all", &["nobody"], "later", &fixture.target);
    let file = fixture.file("later.yaml", &text)?;
    refused(&dmctl.json(&["start-task", &file]).await?, 20031)
}

#[tokio::test]
async fn a_new_copy_refuses_rows_that_the_task_has_not_written() -> Result<()> {
    let options = Options { n_masters: 1, n_workers: 1, ..Options::default() };
    let fixture = Fixture::start(ServerKind::MariaDb, options).await?;
    let dmctl = fixture.dmctl();
    let users = ["CREATE DATABASE app", "CREATE TABLE app.users (id INT PRIMARY KEY, name TEXT)"];
    fixture.at_source(&[&users[..], &["INSERT INTO app.users VALUES (1, 'new')"]].concat()).await?;
    fixture.at_target(&[&users[..], &["INSERT INTO app.users VALUES (1, 'old')"]].concat()).await?;
    fixture.create_source("one").await?;

    let text = fixture.task("t", "all", &["one"], "app");
    let plain = fixture.file("plain.yaml", &text)?;
    let answer = dmctl.json(&["start-task", &plain]).await?;
    super::fixture::says(
        &answer,
        &["code=26005", "already have rows: `app`.`users`", "on-duplicate-logical"],
    )?;
    assert_eq!(fixture.target.text("SELECT name FROM app.users").await?, "old");

    let decided = text.replace("pool-size: 2", "on-duplicate-logical: auto");
    dmctl.ok(&["start-task", &fixture.file("decided.yaml", &decided)?]).await?;
    fixture.wait_stage("t", "Running", "Sync").await?;
    assert_eq!(fixture.target.text("SELECT name FROM app.users").await?, "new");

    // The rows are now the task's own.
    dmctl.ok(&["stop-task", "t"]).await?;
    dmctl.ok(&["start-task", &plain, "--remove-meta"]).await.map(drop)
}
