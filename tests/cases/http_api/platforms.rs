//! What TiUP (`pkg/cluster/api/dmapi.go`) and TiDB Operator 1.6 (`pkg/dmapi`, its start scripts)
//! expect of a master.

use std::fs;

use anyhow::{Context, Result, ensure};
use dm_tests::{
    cluster::Options,
    http,
    process::{Process, free_port},
    wait,
};
use serde_json::json;

use super::fixture::{Api, NO_BODY, SOON};

fn pod_env() -> Vec<(String, String)> {
    vec![
        ("PEER_SERVICE_NAME".into(), "basic-dm-master-peer".into()),
        ("NAMESPACE".into(), "dm".into()),
    ]
}

fn master_args() -> Result<(String, Vec<String>)> {
    let addr = format!("127.0.0.1:{}", free_port()?);
    let args = format!(
        "--data-dir=data --master-addr={addr} --peer-urls=http://127.0.0.1:{}",
        free_port()?
    );
    Ok((addr, args.split(' ').map(str::to_owned).collect()))
}

#[test]
fn the_originals_data_directory_is_refused_and_unchanged() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    fs::create_dir_all(data.join("member/wal"))?;
    fs::write(data.join("member/wal/0000000000000000-0000000000000000.wal"), "")?;
    let mut master = Process::start(folder.path(), "m", "dm-master", &master_args()?.1, &[])?;
    assert_eq!(master.wait_exit(SOON)?, Some(1));

    let said = master.log_tail(5);
    assert!(
        ["61890", "config export", "config import"].iter().all(|it| said.contains(it)),
        "{said}"
    );
    assert_eq!(fs::read_dir(data)?.count(), 1);

    Ok(())
}

#[tokio::test]
async fn tiup_gets_only_the_originals_fields_and_words() -> Result<()> {
    let api = Api::start(1, 1).await?;
    let list = api
        .expect(200, "GET /apis/v1alpha1/members?leader=1&master=1&worker=1&proxy=1", NO_BODY)
        .await?;
    let id: u64 = list["members"][1]["master"]["masters"][0]["memberID"]
        .as_str()
        .context("find the id")?
        .parse()?;

    let addr = api.cluster.master_addr("master1")?;
    let peer = api.cluster.peer_addr("master1")?;
    let master = json!({
        "name": "master1", "memberID": id.to_string(), "alive": true,
        "peerURLs": [format!("http://{peer}")], "clientURLs": [api.url],
    });

    let worker = json!({
        "name": "worker1",
        "addr": api.cluster.worker_addr("worker1")?,
        "stage": "free",
        "source": "",
    });

    let alarms = list["members"][1]["master"]["msg"].as_str();
    let members = json!([
        {"leader": {"msg": "", "name": "master1", "addr": addr}},
        {"master": {"msg": alarms, "masters": [master]}},
        {"worker": {"msg": "", "workers": [worker]}},
    ]);
    assert_eq!(list, json!({"result": true, "msg": "", "members": members}));

    let ours = api.expect(200, "POST /apis/v1alpha1/commands/ListMember", NO_BODY).await?;
    assert!(ours["members"][0]["leader"]["term"].is_string(), "{ours}");

    for (member, is_unknown) in [("master/x", true), ("worker/x", true), ("worker/worker1", false)]
    {
        let (_, body) = api.curl(&format!("DELETE /apis/v1alpha1/members/{member}"), &[]).await?;
        assert_eq!(body.contains("not exists"), is_unknown, "{body}");
    }

    Ok(())
}

#[tokio::test]
async fn the_operators_host_names_are_of_no_use_to_a_web_page() -> Result<()> {
    let options =
        Options { n_masters: 1, n_workers: 0, master_env: pod_env(), ..Options::default() };
    let api = Api::start_with(options).await?;

    for (host, encoding, status) in [
        ("basic-dm-master.dm", "gzip", 200),
        ("master1.basic-dm-master-peer.dm", "gzip", 200),
        ("basic-dm-master.dm.svc", "gzip, deflate", 200),
        ("basic-dm-master.dm", "gzip, deflate", 403),
        ("basic-dm-master.dm", "identity", 403),
        ("basic-dm-master.com", "gzip", 403),
        ("basic-dm-master.dm.svc.evil.example", "gzip", 403),
    ] {
        let headers =
            ["-H", &format!("Host: {host}:8261"), "-H", &format!("Accept-Encoding: {encoding}")];
        assert_eq!(
            api.curl("GET /apis/v1alpha1/members", &headers).await?.0,
            status,
            "{headers:?}"
        );
    }

    Ok(())
}

#[tokio::test]
async fn a_pod_has_member_wal_only_while_it_has_a_cluster() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (addr, args) = master_args()?;
    let mark = folder.path().join("data/member/wal");
    let start = |more: &[String]| {
        Process::start(folder.path(), "m", "dm-master", &[&args, more].concat(), &pod_env())
    };
    assert_eq!(start(&["--join=http://127.0.0.1:1".into()])?.wait_exit(SOON)?, Some(1));
    assert!(!mark.exists());

    for _ in 0..2 {
        let mut master = start(&[])?;
        wait::until("the master", SOON, || async {
            http::get_within(SOON, &addr, "/healthz").await.map(Some)
        })
        .await?;
        assert!(mark.is_dir());
        master.terminate(SOON)?;
    }

    fs::remove_dir_all(folder.path().join("data/raft"))?;
    assert_eq!(start(&[])?.wait_exit(SOON)?, Some(1));
    assert!(!mark.exists());

    Ok(())
}

#[tokio::test]
async fn the_restart_of_a_pod_ends_its_eviction() -> Result<()> {
    let options =
        Options { n_masters: 2, n_workers: 0, master_env: pod_env(), ..Options::default() };
    let mut api = Api::start_with(options).await?;
    wait::until("the eviction", SOON, || async {
        api.expect(200, "PUT /apis/v1alpha1/leader/1", NO_BODY).await?;
        let answer = api.cluster.dmctl().json(&["transfer-leader", "master1"]).await?;
        ensure!(answer.to_string().contains("code=60314"), "{answer}");
        Ok(Some(()))
    })
    .await?;

    api.cluster.process("master1")?.terminate(SOON)?;
    api.cluster.start_master("master1")?;

    wait::until("the end of the eviction", SOON, || async {
        api.cluster.dmctl().json(&["transfer-leader", "master2"]).await?;
        api.cluster.dmctl().ok(&["transfer-leader", "master1"]).await.map(|_| Some(()))
    })
    .await
}
