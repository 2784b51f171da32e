//! A Kubernetes control plane on fixed ports, and a client for its namespace `dm`.

use std::{process::Command, time::Duration};

use anyhow::{Context, Result};
use dm_tests::{certificates::Authority, process::Process, wait};
use serde_json::Value;

use crate::helm::shell::{Shell, output};

/// The address at which pods reach the test's databases.
pub(crate) const HOST: &str = "10.42.0.1";

/// Sets up the network and starts the processes. Call it only inside the test's namespaces.
pub(crate) async fn start(shell: &Shell) -> Result<[Process; 4]> {
    Authority::create(shell.folder(), "kube")?.sign("api", &["127.0.0.1"])?;
    shell.run(&format!(
        "mount -t tmpfs run /run
         ip link set lo up
         ip link add name pods address 02:00:00:00:00:01 up type bridge
         ip address add {HOST}/24 dev pods
         echo secret,admin,1,system:masters >tokens.csv
         kubectl config set-cluster test --server=https://127.0.0.1:6443 \
             --certificate-authority=kube-ca.pem
         kubectl config set-credentials admin --token=secret
         kubectl config set-context test --cluster=test --user=admin --namespace=dm
         kubectl config use-context test"
    ))?;

    let etcd = shell.spawn("etcd", "")?;
    let flags = format!(
        "--etcd-servers=http://127.0.0.1:2379 --advertise-address={HOST} \
         --service-cluster-ip-range=10.43.0.0/24 --tls-cert-file=kube-api-cert.pem \
         --tls-private-key-file=kube-api-key.pem --token-auth-file=tokens.csv \
         --service-account-key-file=kube-api-cert.pem \
         --service-account-signing-key-file=kube-api-key.pem --service-account-issuer=https://test"
    );
    let api_server = shell.spawn("kube-apiserver", &flags)?;
    let proxy = shell.spawn("kubectl", "proxy")?;

    let is_ready =
        || async { shell.run("curl -fsS --noproxy '*' 127.0.0.1:8001/readyz").map(Some) };
    wait::until("the API server", Duration::from_secs(300), is_ready)
        .await
        .with_context(|| api_server.log_tail(10))?;
    shell.run("kubectl create -f \"$CASE/cluster.yaml\"")?;

    let controllers = shell.spawn(
        "kube-controller-manager",
        "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0 \
         --controllers=statefulset,deployment,replicaset,endpointslice,disruption,pvc-protection",
    )?;

    Ok([controllers, proxy, api_server, etcd])
}

/// Sends a request. `path` is relative to the namespace, and begins with `GROUP:` outside the core
/// group.
pub(crate) fn request(method: &str, path: &str, body: Option<Value>) -> Result<Value> {
    let (api, path) = path
        .split_once(':')
        .map_or(("api".to_owned(), path), |(group, path)| (format!("apis/{group}"), path));
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--fail-with-body", "--noproxy", "*", "-X", method]);
    curl.arg(format!("127.0.0.1:8001/{api}/v1/namespaces/dm/{path}"));

    if let Some(body) = body {
        let kind = if method == "PATCH" { "merge-patch+json" } else { "json" };
        curl.args(["-H", &format!("Content-Type: application/{kind}"), "-d", &body.to_string()]);
    }

    Ok(serde_json::from_str(&output(&mut curl, "")?)?)
}

pub(crate) fn get(path: &str) -> Result<Value> {
    request("GET", path, None)
}

/// The API omits empty lists.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The API omits empty strings.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
