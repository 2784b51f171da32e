//! The procedures of `docs/run/kubernetes.md`.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Server, ServerKind, ServerOptions, certificates::Authority, config_text, contents,
    writer::Writer,
};
use mysql_async::prelude::Queryable;
use serde_json::{Value, json};

use crate::helm::{
    control_plane::{self, HOST, get, items, request, text},
    node::Node,
    shell::{Shell, ran_in_namespaces},
};

const UPGRADE: &str = "helm upgrade dm \"$CHART\" --reuse-values --set";

#[tokio::test(flavor = "multi_thread")]
async fn a_release_is_restarted_and_scaled_under_writes() -> Result<()> {
    if ran_in_namespaces("helm::lifecycle::a_release_is_restarted_and_scaled_under_writes")? {
        return Ok(());
    }

    let shell = &Shell::new()?;
    let _control_plane = control_plane::start(shell).await?;
    let node = &mut Node::new(shell)?;
    install_before_names_resolve(shell, node).await.context("install")?;

    let migration = Migration::start(node).await?;
    migration.advances(node).await?;
    restart(shell, node).await.context("restart")?;
    migration.advances(node).await?;
    scale(shell, node).await.context("scale")?;
    migration.advances(node).await?;
    lose_an_initial_master_and_all_workers(shell, node).await.context("replace lost pods")?;
    migration.advances(node).await?;

    migration.ends_equal(node).await
}

#[tokio::test]
async fn a_single_master_runs_without_tls_and_cannot_be_scaled() -> Result<()> {
    if ran_in_namespaces("helm::lifecycle::a_single_master_runs_without_tls_and_cannot_be_scaled")?
    {
        return Ok(());
    }

    let shell = &Shell::new()?;
    let _control_plane = control_plane::start(shell).await?;
    shell.run(
        "helm install dm \"$CHART\" --set \
             image.repository=dm,master.replicas=1,worker.replicas=null",
    )?;
    settle(&mut Node::new(shell)?, 1, 1).await?;

    let token = || shell.run("kubectl get secret dm-token --output 'jsonpath={.data.token}'");
    let generated = token()?;
    shell.run(&format!("{UPGRADE} worker.replicas=1"))?;
    assert_eq!(token()?, generated);

    shell.fails(&format!("{UPGRADE} master.replicas=3"), "Forbidden")
}

async fn install_before_names_resolve(shell: &Shell, node: &mut Node<'_>) -> Result<()> {
    let authority = Authority::create(shell.folder(), "tls")?;
    authority.sign("dm-master", &["*.dm-master-pods.dm.svc.cluster.local"])?;
    authority.sign("dm-worker", &["dm-worker"])?;
    shell.run(
        "for name in dm-master dm-worker; do
           kubectl create secret generic $name-tls \
               --from-file=ca.crt=tls-ca.pem,tls.crt=tls-$name-cert.pem,tls.key=tls-$name-key.pem
         done
         kubectl create secret generic dm-passwords --from-literal=db=dm
         kubectl create secret generic dm-admin \
             --from-literal=token=0123456789abcdef0123456789abcdef
         helm install dm \"$CHART\" -f \"$CASE/values.yaml\"",
    )?;

    node.has_dns = false;
    node.run_until(async |node| {
        ensure!(node.pods.len() == 5);
        for (name, pod) in &node.pods {
            if name.starts_with("dm-master") {
                // Attempts are at least a second apart, so these outlast the discovery period.
                let n_attempts = pod.process.log_tail(30).matches("no running cluster").count();
                ensure!(n_attempts > 16, "{name} does not wait for the unreachable founders");
                continue;
            }
            for (kind, code) in
                [("startupProbe", 200), ("livenessProbe", 200), ("readinessProbe", 503)]
            {
                ensure!(pod.probe(kind).await == Some(code), "the {kind} of {name} is not {code}");
            }
        }

        Ok(())
    })
    .await?;

    node.has_dns = true;
    settle(node, 3, 2).await?;

    // Both commands connect to workers, whose certificate names no address.
    dmctl(node, &format!("config worker {}", workers(node)[0]), "")?;
    dmctl(node, "access create-token ada --role admin", "").map(drop)
}

async fn restart(shell: &Shell, node: &mut Node<'_>) -> Result<()> {
    let before = addresses(node);
    shell.run("kubectl rollout restart statefulset/dm-master deployment/dm-worker")?;
    settle(node, 3, 2).await?;
    ensure!(addresses(node).is_disjoint(&before));

    let evict = |name: &str| {
        let eviction =
            json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
        request("POST", &format!("pods/{name}/eviction"), Some(eviction)).map(drop)
    };
    node.run_until(async |_| evict("dm-master-0")).await?;
    ensure!(
        evict("dm-master-1").is_err_and(|error| error.to_string().contains("disruption budget"))
    );
    settle(node, 3, 2).await
}

async fn scale(shell: &Shell, node: &mut Node<'_>) -> Result<()> {
    let before = addresses(node);
    shell.run(&format!("{UPGRADE} master.replicas=5,worker.replicas=3"))?;
    settle(node, 5, 3).await?;
    ensure!(addresses(node).is_superset(&before), "scaling has restarted a pod");

    for n_masters in [4, 3] {
        let last = format!("dm-master-{n_masters}");
        shell.run(&format!("{UPGRADE} master.replicas={n_masters},worker.replicas=1"))?;
        node.run_until(async |node| {
            ensure!(!node.pods.contains_key(&last));
            dmctl(node, &format!("offline-member --master -n {last}"), "").map(drop)
        })
        .await?;
        shell.run(&format!("kubectl delete pvc data-{last}"))?;
    }

    settle(node, 3, 1).await
}

async fn lose_an_initial_master_and_all_workers(shell: &Shell, node: &mut Node<'_>) -> Result<()> {
    dmctl(node, "offline-member --master -n dm-master-1", "")?;
    shell.run("kubectl delete pvc data-dm-master-1 --wait=false")?;
    node.destroy("dm-master-1")?;
    node.has_dns = false;
    node.run_until(async |node| {
        ensure!(
            node.pods
                .get("dm-master-1")
                .is_some_and(|pod| pod.process.log_tail(5).contains("no running cluster"))
        );
        Ok(())
    })
    .await?;

    node.has_dns = true;
    for worker in workers(node) {
        node.destroy(&worker)?;
    }

    settle(node, 3, 1).await
}

/// Waits until both rollouts are complete, and DM's members are exactly the pods.
async fn settle(node: &mut Node<'_>, n_masters: usize, n_workers: usize) -> Result<()> {
    node.run_until(async |node| {
        ensure!(node.pods.len() == n_masters + n_workers);
        ensure!(node.pods.values().all(|pod| pod.is_ready == Some(true) && !pod.is_terminating));

        for (path, n_pods) in
            [("apps:statefulsets/dm-master", n_masters), ("apps:deployments/dm-worker", n_workers)]
        {
            let object = get(path)?;
            let status = &object["status"];
            ensure!(status["observedGeneration"] == object["metadata"]["generation"]);
            ensure!(
                ["replicas", "updatedReplicas", "readyReplicas"]
                    .iter()
                    .all(|key| status[key] == n_pods),
                "{status}"
            );
        }

        let list: Value = serde_json::from_str(&dmctl(node, "list-member --master --worker", "")?)?;
        let masters = &list["members"][0]["master"]["masters"];
        let workers = &list["members"][1]["worker"]["workers"];
        let names = items(masters).iter().chain(items(workers)).map(|member| text(&member["name"]));
        ensure!(names.eq(node.pods.keys()), "the members differ from the pods: {list}");

        Ok(())
    })
    .await
}

fn dmctl(node: &Node<'_>, args: &str, input: &str) -> Result<String> {
    let pod = node.pods.get("dm-master-0").context("find the first master")?;
    let answer = pod.exec("dmctl", &format!("--config /etc/dm/config/dmctl.toml {args}"), input)?;
    ensure!(!answer.contains("\"result\": false"), "dmctl {args}: {answer}");
    Ok(answer)
}

fn workers(node: &Node<'_>) -> Vec<String> {
    node.pods.keys().filter(|name| name.starts_with("dm-worker")).cloned().collect()
}

fn addresses(node: &Node<'_>) -> BTreeSet<String> {
    node.pods.values().map(|pod| pod.ip.clone()).collect()
}

/// A task under writes. Its table has no key, so a repeated transaction leaves a second row.
struct Migration {
    source: Server,
    target: Server,
    writer: Writer,
}

impl Migration {
    async fn start(node: &Node<'_>) -> Result<Self> {
        let options = ServerOptions::default().with("--bind-address=0.0.0.0");
        let source = Server::start(ServerKind::MariaDb, options.clone()).await?;
        let target = Server::start(ServerKind::MariaDb, options.with_server_id(2)).await?;
        source
            .execute(&["CREATE DATABASE shop", "CREATE TABLE shop.events (id BIGINT UNSIGNED)"])
            .await?;

        let mut connection = source.connect().await?;
        let writer = Writer::spawn(|control| async move {
            let mut pace = tokio::time::interval(Duration::from_millis(50));
            while !control.is_stopped() {
                connection.query_drop("INSERT INTO shop.events VALUES (UUID_SHORT())").await?;
                pace.tick().await;
            }
            Ok(())
        });

        // These servers have no TLS, which DM requires of any address but loopback.
        let login = "user: dm, password-file: /etc/dm/passwords/db, ssl-mode: DISABLED";
        let [from, to] = [source.port(), target.port()]
            .map(|port| format!("{{host: {HOST}, port: {port}, {login}}}"));

        // The relay log needs a writable working directory.
        dmctl(
            node,
            "operate-source create /dev/stdin",
            &(config_text::source("db", &from, true) + "enable-relay: true\n"),
        )?;

        let instances = "mysql-instances: [{source-id: db, block-allow-list: shop}]\n\
                         block-allow-list: {shop: {do-dbs: [shop]}}\n";
        dmctl(
            node,
            "start-task /dev/stdin",
            &(config_text::task_head("shop", "all", &to) + instances),
        )?;

        Ok(Self { source, target, writer })
    }

    /// Waits for a row that has not been written yet.
    async fn advances(&self, node: &mut Node<'_>) -> Result<()> {
        let count = "SELECT COUNT(*) FROM shop.events";
        let n_rows = self.source.number(count).await?;
        node.run_until(async |_| {
            ensure!(self.target.number(count).await? > n_rows);
            Ok(())
        })
        .await
    }

    async fn ends_equal(self, node: &mut Node<'_>) -> Result<()> {
        let Self { source, target, writer } = self;
        writer.stop().await?;
        node.run_until(async |_| contents::same((&source, "shop"), (&target, "shop")).await).await
    }
}
