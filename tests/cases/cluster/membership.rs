//! Masters join, leave, die and are replaced while rows arrive and clients write to the masters. No
//! acknowledged write is lost, no id is used twice, and `list-member` is always correct.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, ensure};
use dm_proto::pb::{TransferLeaderRequest, master_client::MasterClient};
use dm_tests::{
    ServerKind,
    cluster::{Cluster, Options, faults::Route},
    wait,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::{
    fixture::{Fixture, SOON, refused},
    gauges::wait_gauge,
    load,
    writes::{Writes, nothing_lost},
};

async fn start() -> Result<Fixture> {
    let options = Options { n_masters: 1, n_workers: 1, ..Options::default() };
    let fixture = Fixture::start(ServerKind::MariaDb, options).await?;
    fixture.create_source("src").await?;
    fixture.make_rows("flow", 20).await?;
    fixture.start_task("flow", "all", &["src"], "flow").await?;
    fixture.wait_stage("flow", "Running", "Sync").await?;

    Ok(fixture)
}

/// Three voters, of which two have joined.
async fn start_three() -> Result<(Fixture, Seen)> {
    let mut fixture = start().await?;
    let mut seen = Seen::default();
    let names = ["master1", "master2", "master3"];
    for n_members in [2, 3] {
        fixture.cluster.join_master(names[n_members - 1])?;
        seen.expect(&fixture, &names[..n_members]).await?;
    }

    let leader = fixture.cluster.wait_leader(SOON).await?;
    wait_gauge(&fixture, &leader, "dm_raft_voters", "3").await?;
    Ok((fixture, seen))
}

/// The present members with their ids, and all ids that were ever used.
#[derive(Debug, Default)]
struct Seen {
    now: BTreeMap<String, String>,
    ever: BTreeSet<String>,
}

impl Seen {
    /// Waits until every master reports exactly these members, alive and with addresses. Old
    /// members must have their old ids, and new members must have ids that were never used.
    async fn expect(&mut self, fixture: &Fixture, names: &[&str]) -> Result<()> {
        let wanted: BTreeSet<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut found = BTreeMap::new();
        for name in names {
            let dmctl = fixture.dmctl().at(fixture.cluster.master_addr(name)?);
            found = wait::until(&format!("the members as {name} tells them"), SOON, || async {
                let answer = dmctl.json(&["list-member", "-m"]).await?;
                let Some(masters) = answer["members"][0]["master"]["masters"].as_array() else {
                    return Ok(None);
                };

                let text =
                    |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
                let told: BTreeMap<String, String> = masters
                    .iter()
                    .map(|master| (text(&master["name"]), text(&master["memberID"])))
                    .collect();
                let right = told.keys().cloned().collect::<BTreeSet<_>>() == wanted
                    && masters.iter().all(|master| {
                        let client =
                            fixture.cluster.master_addr(&text(&master["name"])).unwrap_or_default();
                        let peer =
                            fixture.cluster.peer_addr(&text(&master["name"])).unwrap_or_default();
                        master["alive"] == true
                            && master["clientURLs"][0] == format!("http://{client}")
                            && master["peerURLs"][0] == format!("http://{peer}")
                    });

                Ok(right.then_some(told))
            })
            .await
            .with_context(|| fixture.cluster.log_tails())?;
        }

        for (name, id) in &found {
            match self.now.get(name) {
                Some(known) => ensure!(known == id, "{name} was {known} and is {id}"),
                None => ensure!(
                    self.ever.insert(id.clone()),
                    "{name} has the id {id}, which was another's"
                ),
            }
        }

        self.now = found;

        Ok(())
    }

    fn forget(&mut self, name: &str) {
        self.now.remove(name);
    }
}

async fn wait_leader_of(fixture: &mut Fixture, not: &str) -> Result<String> {
    wait::until(&format!("another leader than {not}"), SOON, || async {
        let answer = fixture.dmctl().json(&["list-member", "-l"]).await?;
        let name = answer["members"][0]["leader"]["name"].as_str().unwrap_or_default().to_owned();
        Ok((!name.is_empty() && name != not).then_some(name))
    })
    .await
}

/// A master that was removed ends by itself and logs the reason.
async fn ends_as_removed(fixture: &mut Fixture, name: &str) -> Result<()> {
    let begun = Instant::now();
    let log = fixture.cluster.process(name)?.log.clone();
    wait::until(&format!("{name} to end"), SOON, || async {
        let text = std::fs::read_to_string(&log)?;
        Ok(text.contains("was removed from the cluster").then_some(()))
    })
    .await?;

    let code = fixture.cluster.process(name)?.wait_exit(Duration::from_secs(10))?;
    println!("{name}, removed, ended with {code:?} after {:?}", begun.elapsed());
    ensure!(code.is_some_and(|code| code != 0), "{name} ended with {code:?}");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_grows_to_five_and_shrinks_to_three_under_load() -> Result<()> {
    let (fixture, seen) = &mut (start().await?, Seen::default());
    seen.expect(fixture, &["master1"]).await?;

    let epochs = fixture.epochs("flow").await?;
    let load = load::start(&fixture.source, "flow", 1_000_000);
    let writes = Writes::start(fixture, 0);
    writes.go_on(20).await?;

    let mut members = vec!["master1"];
    for name in ["master2", "master3", "master4", "master5"] {
        let begun = Instant::now();
        fixture.cluster.join_master(name)?;
        members.push(name);
        seen.expect(fixture, &members).await?;
        println!("{name} joined after {:?}", begun.elapsed());
        load.go_on(10).await?;
    }

    // the client only knows master1, which forwards its requests
    writes.go_on(50).await?;
    let acked = writes.stop().await?;
    nothing_lost(fixture, acked).await?;

    let writes = Writes::start(fixture, acked);
    writes.go_on(20).await?;

    let leader = fixture.cluster.wait_leader(SOON).await?;
    let follower =
        members.iter().find(|name| **name != leader).copied().context("a follower")?.to_owned();
    for name in [leader, follower] {
        fixture.dmctl().ok(&["offline-member", "--master", "-n", &name]).await?;
        members.retain(|member| *member != name);
        seen.forget(&name);
        ends_as_removed(fixture, &name).await?;
        fixture.cluster.forget_master(&name)?;
        seen.expect(fixture, &members).await?;
        refused(&fixture.dmctl().json(&["offline-member", "--master", "-n", &name]).await?, 60413)?;

        writes.go_on(20).await?;
        load.go_on(10).await?;
    }

    let acked = writes.stop().await?;
    nothing_lost(fixture, acked).await?;
    load.stop().await?;
    fixture.same_rows("flow").await?;
    ensure!(fixture.epochs("flow").await? == epochs, "the subtask restarted");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_master_is_replaced() -> Result<()> {
    let (fixture, seen) = &mut start_three().await?;
    let names = fixture.cluster.master_names();
    let writes = Writes::start(fixture, 1_000_000);
    writes.go_on(10).await?;

    let dead = names.first().context("a master")?.clone();
    fixture.cluster.process(&dead)?.kill()?;

    // the master is dead and its disk is lost; a master on a new machine gets the same name
    fixture.cluster.wipe_master(&dead)?;
    wait_leader_of(fixture, &dead).await?;
    writes.go_on(10).await?;
    fixture.dmctl().ok(&["offline-member", "--master", "-n", &dead]).await?;
    seen.forget(&dead);
    fixture.cluster.forget_master(&dead)?;

    let rest: Vec<&str> = names.iter().filter(|name| **name != dead).map(String::as_str).collect();
    seen.expect(fixture, &rest).await?;
    fixture.cluster.join_master(&dead)?;

    let all: Vec<&str> = names.iter().map(String::as_str).collect();
    seen.expect(fixture, &all).await?;
    writes.go_on(10).await?;

    let acked = writes.stop().await?;
    nothing_lost(fixture, acked).await
}

/// A master with an empty store must not vote again under its old id.
#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_master_is_refused_under_its_old_name() -> Result<()> {
    let (fixture, seen) = &mut start_three().await?;
    let leader = fixture.cluster.wait_leader(SOON).await?;
    let names = fixture.cluster.master_names();
    let name = names.iter().find(|name| **name != leader).context("a follower")?.clone();
    fixture.cluster.process(&name)?.kill()?;

    let kept = fixture.folder().join(format!("{name}.data"));
    std::fs::remove_dir_all(&kept)?;
    fixture.cluster.join_master(&name)?;
    let code = fixture.cluster.process(&name)?.wait_exit(Duration::from_secs(60))?;
    ensure!(code.is_some_and(|code| code != 0), "{name} ended with {code:?}");

    let log = fixture.cluster.process(&name)?.log_tail(5);
    ensure!(log.contains("store"), "{log}");

    // after the old member was removed, the new store is accepted
    fixture.dmctl().ok(&["offline-member", "--master", "-n", &name]).await?;
    seen.forget(&name);

    // The gauge is renewed only now and then. Its old value must not be taken for the new master's
    // vote.
    wait_gauge(fixture, &leader, "dm_raft_voters", &(names.len() - 1).to_string()).await?;
    fixture.cluster.join_master(&name)?;

    let all: Vec<&str> = names.iter().map(String::as_str).collect();
    seen.expect(fixture, &all).await?;
    wait_gauge(fixture, &leader, "dm_raft_voters", &all.len().to_string()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_leaves_no_majority_is_refused() -> Result<()> {
    let (fixture, _) = &mut start_three().await?;
    let leader = fixture.cluster.wait_leader(SOON).await?;
    let names = fixture.cluster.master_names();
    let followers: Vec<String> = names.into_iter().filter(|name| *name != leader).collect();
    fixture.cluster.process(&followers[0])?.kill()?;
    let dmctl = fixture.dmctl();

    // The leader heard the dead master a moment ago.
    refused(&dmctl.json(&["offline-member", "--master", "-n", &followers[1]]).await?, 60312)?;
    refused(&dmctl.json(&["offline-member", "--master", "-n", &leader]).await?, 60312)?;

    fixture.cluster.join_master(&followers[0])?;
    dmctl.ok(&["pause-task", "flow"]).await?;
    dmctl.ok(&["resume-task", "flow"]).await?;

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_evicted_master_does_not_lead() -> Result<()> {
    let (fixture, _) = &mut start_three().await?;
    let evicted = fixture.cluster.wait_leader(SOON).await?;

    // without a name, the command is for the master that gets it
    let asked = fixture.dmctl().at(fixture.cluster.master_addr(&evicted)?);
    asked.ok(&["operate-leader", "evict"]).await?;
    let next = wait_leader_of(fixture, &evicted).await?;
    refused(&fixture.dmctl().json(&["transfer-leader", &evicted]).await?, 60314)?;

    // this setting survives a restart of the evicted master, and of the leader
    fixture.cluster.process(&evicted)?.kill()?;
    fixture.cluster.join_master(&evicted)?;
    fixture.cluster.process(&next)?.kill()?;

    let third = wait::until("the third to lead", SOON, || async {
        let answer = fixture.dmctl().json(&["list-member", "-l"]).await?;
        let name = answer["members"][0]["leader"]["name"].as_str().unwrap_or_default().to_owned();
        Ok((!name.is_empty() && name != next && name != evicted).then_some(name))
    })
    .await?;

    fixture.cluster.join_master(&next)?;
    fixture.dmctl().ok(&["operate-leader", "cancel-evict", &evicted]).await?;
    wait::until("the leadership to be given back", SOON, || async {
        let answer = fixture.dmctl().json(&["transfer-leader", &evicted]).await?;
        Ok((answer["newLeader"] == evicted.as_str()).then_some(()))
    })
    .await?;

    println!("evict: {evicted} gave way to {next}, then to {third}, and leads again");

    Ok(())
}

/// Two masters are replaced. The first one to go still knows the second as its leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_master_sends_dmctl_to_the_next_one() -> Result<()> {
    let options = Options { n_masters: 3, n_workers: 0, has_faults: true, ..Options::default() };
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::start(folder.path(), options).await?;
    for name in ["master4", "master5"] {
        cluster.join_master(name)?;
        cluster.wait_ready(name).await?;
    }

    let leader = cluster.wait_leader(SOON).await?;
    let follower = if leader == "master1" { "master2" } else { "master1" };
    let removed = cluster.master_addr(follower)?;
    let mut addrs = cluster.master_addrs();
    addrs.sort_by_key(|addr| *addr != removed);
    let dmctl = cluster.dmctl().at(addrs.join(","));

    // Without the answers of the new members, it never exits, however slow this test is.
    for name in ["master4", "master5"] {
        let port = cluster.peer_addr(name)?.parse::<SocketAddr>()?.port();
        cluster.faults()?.set_route(follower, port, Route::Refused)?;
    }

    for name in [follower, &leader] {
        dmctl.ok(&["offline-member", "--master", "-n", name]).await?;
    }
    cluster.process(&leader)?.kill()?;

    let begun = Instant::now();
    let drill = dmctl.run(&["transfer-leader", "--force"]).await?;
    println!("transfer-leader took {:?}", begun.elapsed());
    ensure!(drill.code == Some(0), "{drill:?}");

    let refusal = dmctl.at(&removed).run(&["query-status"]).await?;
    ensure!(refusal.code == Some(1) && refusal.stderr.contains("60117"), "{refusal:?}");

    // A client that does not choose among addresses is refused too.
    let mut master = MasterClient::connect(format!("http://{removed}")).await?;
    let status = master.transfer_leader(TransferLeaderRequest::default()).await.unwrap_err();
    ensure!(status.code() == tonic::Code::FailedPrecondition, "{status}");
    ensure!(status.message().contains("60117"), "{status}");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_breaks_during_a_command_leaves_its_outcome_unknown() -> Result<()> {
    let options = Options { n_masters: 1, n_workers: 0, ..Options::default() };
    let folder = tempfile::tempdir()?;
    let cluster = Cluster::start(folder.path(), options).await?;

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let dmctl = cluster.dmctl().at(listener.local_addr()?.to_string());
    let forward_until_the_request = async {
        let (mut client, _) = listener.accept().await?;
        drop(listener);
        let mut master = TcpStream::connect(cluster.master_addr("master1")?).await?;

        let (mut from_client, mut to_client) = client.split();
        let (mut from_master, mut to_master) = master.split();
        let requests = async {
            let mut sent = Vec::new();
            while !String::from_utf8_lossy(&sent).contains("master1") {
                let n_before = sent.len();
                ensure!(from_client.read_buf(&mut sent).await? > 0, "dmctl sent no request");
                to_master.write_all(&sent[n_before..]).await?;
            }

            anyhow::Ok(())
        };

        tokio::select! {
            forwarded = requests => forwarded,
            ended = tokio::io::copy(&mut from_master, &mut to_client) => Err(anyhow!("{ended:?}")),
        }
    };

    // The repetitions reach no master, which must not hide the first attempt.
    let command = ["operate-leader", "cancel-evict", "master1"];
    let (output, forwarded) = tokio::join!(dmctl.run(&command), forward_until_the_request);
    let output = forwarded.and(output)?;
    ensure!(output.code == Some(1), "{output:?}");
    ensure!(output.stderr.contains("60119"), "{output:?}");
    ensure!(output.stderr.contains("may have taken effect"), "{output:?}");

    Ok(())
}
