//! Cases in which masters and workers refuse to start: lost, damaged, foreign and full stores, and
//! names and ports that are in use.

use std::{
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use dm_proto::meta::{GetRequest, PutRequest, meta_client::MetaClient};
use dm_tests::{
    cluster::{Cluster, Options},
    mount::SmallDisk,
    process::Process,
    wait,
};
use tempfile::TempDir;

use super::fixture::SOON;

const SOON_ENDED: Duration = Duration::from_secs(15);
/// The number of writes in the store before it is damaged.
const N_KEPT: u32 = 30;

struct Environment {
    cluster: Cluster,
    folder: TempDir,
}

async fn start() -> Result<Environment> {
    let folder = tempfile::Builder::new().prefix("dm-stores-").tempdir()?;
    let cluster =
        Cluster::start(folder.path(), Options { n_workers: 1, ..Options::default() }).await?;
    Ok(Environment { cluster, folder })
}

fn says(process: &Process, words: &[&str]) -> Result<()> {
    let log = fs::read_to_string(&process.log)?;
    for word in words {
        ensure!(log.contains(word), "{} does not say `{word}`:\n{log}", process.name);
    }
    ensure!(!log.contains("panicked"), "{} panicked:\n{log}", process.name);
    Ok(())
}

/// The first worker keeps the name. The second one logs the reason and ends.
#[tokio::test(flavor = "multi_thread")]
async fn two_workers_with_one_name() -> Result<()> {
    let env = &start().await?;
    let port = dm_tests::process::free_port()?;
    let args = [
        "--name=worker1".to_owned(),
        format!("--worker-addr=127.0.0.1:{port}"),
        format!("--join={}", env.cluster.master_addrs().join(",")),
    ];

    fs::create_dir_all(env.folder.path().join("second"))?;
    let mut second =
        Process::start(&env.folder.path().join("second"), "worker1", "dm-worker", &args, &[])?;
    let code = second.wait_exit(Duration::from_secs(45))?;
    ensure!(code == Some(1), "{code:?}");

    says(&second, &["46003", "worker1"])?;
    let answer = env.cluster.dmctl().ok(&["list-member", "-w"]).await?;
    let worker = &answer["members"][0]["worker"]["workers"][0];
    ensure!(
        worker["stage"] == "free" && worker["addr"] == env.cluster.worker_addr("worker1")?.as_str(),
        "{answer:#}"
    );

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_that_is_taken() -> Result<()> {
    let env = &start().await?;
    let folder = env.folder.path().join("taken");
    fs::create_dir_all(&folder)?;

    let addr = env.cluster.worker_addr("worker1")?;
    let args = [
        format!("--worker-addr={addr}"),
        format!("--join={}", env.cluster.master_addrs().join(",")),
    ];
    let mut worker = Process::start(&folder, "worker", "dm-worker", &args, &[])?;
    ensure!(worker.wait_exit(SOON_ENDED)? == Some(1));
    says(&worker, &[&addr])?;

    for (addr, peer) in [(addr.clone(), "127.0.0.1:0".to_owned()), ("127.0.0.1:0".to_owned(), addr)]
    {
        let args = [
            "--name=taken".to_owned(),
            format!("--master-addr={addr}"),
            "--advertise-addr=127.0.0.1:1".to_owned(),
            format!("--peer-urls=http://{peer}"),
            format!("--data-dir={}", folder.join("data").display()),
        ];
        let mut master = Process::start(&folder, "taken", "dm-master", &args, &[])?;
        ensure!(master.wait_exit(SOON_ENDED)? == Some(1), "{addr} {peer}");
        says(&master, &["60309"])?;
    }

    Ok(())
}

fn master_args(name: &str, client: u16, peer: u16, data: &Path, initial: &str) -> Vec<String> {
    vec![
        format!("--name={name}"),
        format!("--master-addr=127.0.0.1:{client}"),
        format!("--advertise-addr=127.0.0.1:{client}"),
        format!("--peer-urls=http://127.0.0.1:{peer}"),
        format!("--advertise-peer-urls=http://127.0.0.1:{peer}"),
        format!("--data-dir={}", data.display()),
        format!("--initial-cluster={initial}"),
    ]
}

/// A new master names a master of our cluster as one of its initial members.
#[tokio::test(flavor = "multi_thread")]
async fn masters_of_two_clusters() -> Result<()> {
    let env = &start().await?;
    let folder = env.folder.path().join("stranger");
    fs::create_dir_all(&folder)?;

    let client = dm_tests::process::free_port()?;
    let peer = dm_tests::process::free_port()?;
    let ours = env.cluster.peer_addr("master1")?;
    let initial = format!("stranger=http://127.0.0.1:{peer},master1=http://{ours}");
    let args = master_args("stranger", client, peer, &folder.join("data"), &initial);
    let mut stranger = Process::start(&folder, "stranger", "dm-master", &args, &[])?;
    let code = stranger.wait_exit(SOON_ENDED)?;
    ensure!(code == Some(1), "{code:?}");

    says(&stranger, &["60103", "--join"])?;
    let answer = env.cluster.dmctl().ok(&["list-member", "-m"]).await?;
    ensure!(
        answer["members"][0]["master"]["masters"]
            .as_array()
            .is_some_and(|masters| masters.len() == 3),
        "{answer:#}"
    );

    Ok(())
}

async fn follower(env: &mut Environment) -> Result<String> {
    let leader = env.cluster.wait_leader(SOON).await?;
    env.cluster.master_names().into_iter().find(|name| *name != leader).context("find a follower")
}

async fn wait_alive(env: &Environment, n_alive: usize) -> Result<()> {
    let dmctl = env.cluster.dmctl();
    wait::until("masters alive", SOON, || async {
        let answer = dmctl.ok(&["list-member", "-m"]).await?;
        let masters = answer["members"][0]["master"]["masters"].as_array().context("masters")?;
        Ok((masters.iter().filter(|master| master["alive"] == true).count() == n_alive)
            .then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_store() -> Result<()> {
    let env = &mut start().await?;
    let name = follower(env).await?;
    env.cluster.process(&name)?.kill()?;

    let data = env.folder.path().join(format!("{name}.data"));
    let kept = env.folder.path().join(format!("{name}.kept"));
    fs::rename(&data, &kept)?;
    env.cluster.start_master(&name)?;

    let code = env.cluster.process(&name)?.wait_exit(SOON_ENDED)?;
    ensure!(code == Some(1), "{code:?}");
    says(env.cluster.process(&name)?, &["60101", "offline-member --master", "--join"])?;

    // does what the message says: removes the master, and lets it join with an empty store
    let dmctl = env.cluster.dmctl();
    dmctl.ok(&["offline-member", "--master", "-n", &name]).await?;
    wait_alive(env, 2).await?;

    let folder = env.folder.path().join("joined");
    fs::create_dir_all(&folder)?;

    let client = dm_tests::process::free_port()?;
    let peer = dm_tests::process::free_port()?;
    let mut args = master_args(&name, client, peer, &folder.join("data"), "");
    args.pop();

    let others: Vec<String> = env.cluster.master_addrs();
    args.push(format!("--join={}", others.join(",")));

    let mut joined = Process::start(&folder, &name, "dm-master", &args, &[])?;
    let waited = wait_alive(env, 3).await;
    ensure!(joined.is_running(), "{}", joined.log_tail(10));

    waited.with_context(|| joined.log_tail(10))?;
    let through = dmctl.at(format!("127.0.0.1:{client}"));
    through.ok(&["list-member"]).await?;

    // removes it again
    ensure!(joined.terminate(Duration::from_secs(10))? == Some(0), "{}", joined.log_tail(20));
    dmctl.ok(&["offline-member", "--master", "-n", &name]).await?;
    wait_alive(env, 2).await?;

    // it must not come back with its first store
    fs::rename(&data, env.folder.path().join(format!("{name}.wiped"))).ok();
    fs::rename(&kept, &data)?;

    Ok(())
}

/// Damages every file in turn. A master refuses the file with a code, or continues with all data.
/// It never panics, and never has less data.
#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_store() -> Result<()> {
    let env = &mut start().await?;
    let folder = env.folder.path().join("damaged");
    fs::create_dir_all(&folder)?;

    let client = dm_tests::process::free_port()?;
    let peer = dm_tests::process::free_port()?;
    let data = folder.join("data");
    let args = |data: &Path| {
        master_args("alone", client, peer, data, &format!("alone=http://127.0.0.1:{peer}"))
    };
    let url = format!("http://127.0.0.1:{client}");
    let mut alone = Process::start(&folder, "alone", "dm-master", &args(&data), &[])?;

    for n in 0..N_KEPT {
        wait::until("a write", SOON, || async {
            let request =
                PutRequest { key: "kept".into(), value: n.to_string(), ..PutRequest::default() };
            Ok(MetaClient::connect(url.clone()).await?.put(request).await.ok())
        })
        .await?;
    }

    ensure!(alone.terminate(Duration::from_secs(10))? == Some(0));
    let left_out = ["LOCK", "LOG", "reserve", "IDENTITY", "OPTIONS"];
    let files: Vec<_> = walk(&data)?
        .into_iter()
        .filter(|file| !left_out.iter().any(|o| is_named(file, o)))
        .collect();
    let mut seen = Vec::new();

    for (at, damaged) in files.iter().enumerate() {
        let mut bytes = fs::read(damaged)?;
        if bytes.is_empty() {
            continue;
        }

        let from = bytes.len() / 2;
        let until = (bytes.len() / 2 + 64).min(bytes.len());
        bytes[from..until].iter_mut().for_each(|byte| *byte ^= 0xa5);

        // uses a copy, because a successful start creates new files
        let env = folder.join(at.to_string());
        let copy = env.join("data");
        for file in walk(&data)?.iter().filter(|file| !is_named(file, "reserve")) {
            let to = copy.join(file.strip_prefix(&data)?);
            fs::create_dir_all(to.parent().context("find the folder")?)?;
            fs::copy(file, to)?;
        }

        fs::write(copy.join(damaged.strip_prefix(&data)?), bytes)?;
        let name = damaged.strip_prefix(&data)?.display();
        let mut process = Process::start(&env, "alone", "dm-master", &args(&copy), &[])?;
        let begun = Instant::now();
        let found = loop {
            if !process.is_running() {
                break None;
            }
            if let Ok(mut meta) = MetaClient::connect(url.clone()).await
                && let Ok(answer) = meta.get(GetRequest { key: "kept".into() }).await
            {
                break Some(answer.into_inner().value);
            }

            ensure!(begun.elapsed() < SOON, "{name} damaged: neither\n{}", process.log_tail(20));
            tokio::time::sleep(Duration::from_millis(20)).await;
        };

        match found {
            Some(value) => {
                ensure!(
                    value == Some((N_KEPT - 1).to_string()),
                    "{name} damaged: it goes on with {value:?}"
                );
                process.kill()?;
                seen.push(format!("{name}: whole"));
            }
            None => {
                let code = process.wait_exit(SOON_ENDED)?;
                ensure!(
                    code == Some(1),
                    "{name} damaged: ended with {code:?}\n{}",
                    process.log_tail(20)
                );

                says(&process, &["code=6010"]).with_context(|| format!("{name} damaged"))?;
                seen.push(format!("{name}: refused"));
            }
        }

        says(&process, &[])?;
    }

    println!("damaged: {}", seen.join(", "));
    ensure!(seen.iter().any(|one| one.ends_with("refused")), "{seen:?}");

    Ok(())
}

fn is_named(file: &Path, beginning: &str) -> bool {
    file.file_name().is_some_and(|name| name.to_string_lossy().starts_with(beginning))
}

fn walk(folder: &Path) -> Result<Vec<std::path::PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(walk(&path)?);
        } else {
            files.push(path);
        }
    }

    files.sort();
    Ok(files)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_another_process_holds() -> Result<()> {
    let env = &mut start().await?;
    let holder = env.cluster.wait_leader(SOON).await?;
    let folder = env.folder.path().join("held");
    fs::create_dir_all(&folder)?;

    let client = dm_tests::process::free_port()?;
    let peer = dm_tests::process::free_port()?;
    let data = env.folder.path().join(format!("{holder}.data"));
    let args =
        master_args(&holder, client, peer, &data, &format!("{holder}=http://127.0.0.1:{peer}"));
    let mut second = Process::start(&folder, "second", "dm-master", &args, &[])?;
    let code = second.wait_exit(SOON_ENDED)?;
    ensure!(code == Some(1), "{code:?}");

    says(&second, &["60104"])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_mounted_disk() -> Result<()> {
    let env = &start().await?;
    let folder = env.folder.path().join("full");
    fs::create_dir_all(&folder)?;

    let mount = SmallDisk::mount(&folder.join("disk"), 512)?;
    let data = mount.path().join("data");
    let client = dm_tests::process::free_port()?;
    let peer = dm_tests::process::free_port()?;
    let args = master_args("alone", client, peer, &data, &format!("alone=http://127.0.0.1:{peer}"));

    let dmctl = env.cluster.dmctl().at(format!("127.0.0.1:{client}"));
    let mut alone = Process::start(&folder, "alone", "dm-master", &args, &[])?;
    wait::until("it leads", SOON, || async { Ok(dmctl.ok(&["list-member", "-l"]).await.ok()) })
        .await?;

    // another program fills the disk
    let big = mount.path().join("big");
    let filled = Command::new("dd")
        .args(["if=/dev/zero", "bs=1M"])
        .arg(format!("of={}", big.display()))
        .output()?;
    ensure!(!filled.status.success(), "the disk did not fill");

    // writes that need more space are refused, or the process ends and logs the reason; while it
    // runs, reads succeed
    let mut meta = MetaClient::connect(format!("http://127.0.0.1:{client}")).await?;
    let put = || PutRequest {
        key: "full".to_owned(),
        value: "x".to_owned(),
        client: String::new(),
        seq: 0,
    };

    let refused = loop {
        match tokio::time::timeout(SOON, meta.put(put())).await? {
            Err(status) => break status.message().to_owned(),
            // the master checks its disk every second
            Ok(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    };
    println!("a full disk: {refused}");

    if alone.is_running() {
        ensure!(refused.contains("disk") && refused.contains("code="), "{refused}");
        dmctl.ok(&["list-member"]).await?;
    } else {
        says(&alone, &["code=6010"])?;
    }

    fs::remove_file(&big)?;
    if !alone.is_running() {
        alone = Process::start(&folder, "alone", "dm-master", &args, &[])?;
    }

    wait::until("writes again", SOON, || async {
        let mut meta = MetaClient::connect(format!("http://127.0.0.1:{client}")).await?;
        Ok(meta.put(put()).await.ok())
    })
    .await
    .with_context(|| alone.log_tail(10))?;
    ensure!(alone.terminate(Duration::from_secs(10))? == Some(0));
    drop(mount);

    Ok(())
}

/// All masters lose their power during a write, so none of them could get its log from the others.
#[tokio::test(flavor = "multi_thread")]
async fn masters_start_with_a_torn_last_write() -> Result<()> {
    let Environment { cluster, folder } = &mut start().await?;
    let addr = format!("http://{}", cluster.master_addr("master1")?);
    let request =
        PutRequest { key: "key".to_owned(), value: "kept".to_owned(), ..PutRequest::default() };
    MetaClient::connect(addr.clone()).await?.put(request).await?;

    for name in cluster.master_names() {
        cluster.process(&name)?.kill()?;
    }

    for name in cluster.master_names() {
        let files = fs::read_dir(folder.path().join(format!("{name}.data/raft/db")))?;
        let wals = files.flatten().map(|file| file.path());
        let wal = wals.filter(|path| path.extension().is_some_and(|kind| kind == "log")).max();
        let wal = wal.context("find the write-ahead log")?;

        // The header of a record of 8,192 bytes, none of which has reached the disk.
        let torn = [fs::read(&wal)?, vec![9, 9, 9, 9, 0, 0x20, 1], vec![0; 0x2000]];
        fs::write(&wal, torn.concat())?;
        cluster.start_master(&name)?;
    }

    cluster.wait_leader(SOON_ENDED).await?;
    for name in cluster.master_names() {
        cluster.wait_ready(&name).await?;
        says(cluster.process(&name)?, &["removed a write that a crash has interrupted"])?;
    }

    let request = GetRequest { key: "key".to_owned() };
    let answer = MetaClient::connect(addr).await?.get(request).await?.into_inner();
    ensure!(answer.value.as_deref() == Some("kept"), "{answer:?}");

    Ok(())
}
