//! Roles of certificates, which all have the same authority.

use anyhow::Result;
use dm_runtime::tls::{PemFiles, Tls};
use dm_tests::{
    certificates::Authority,
    cluster::{Cluster, Options},
    process::free_port,
    wait,
};
use tonic::Code;

use crate::access::fixture::{
    ATTACH, JOIN, LIMIT, audited, call, create_token, curl, has, output, words,
};

/// The flags and the identity of a new certificate.
pub(crate) fn sign(authority: &Authority, name: &str) -> Result<(Vec<String>, Tls)> {
    let signed = authority.sign(name, &["127.0.0.1", &format!("{name}.example")])?;
    let [ca, cert, key] =
        [authority.ca(), signed.cert, signed.key].map(|path| path.display().to_string());
    let flags =
        vec![format!("--ssl-ca={ca}"), format!("--ssl-cert={cert}"), format!("--ssl-key={key}")];
    Ok((flags, Tls::load(PemFiles { ca, cert, key, allowed_cn: Vec::new() })?))
}

#[tokio::test]
async fn workers_and_prometheus_cannot_export_passwords() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let ca = Authority::create(folder.path(), "ca")?;
    let (worker_args, worker) = sign(&ca, "dm-worker")?;
    let (_, prometheus) = sign(&ca, "prometheus")?;

    let options = Options {
        n_masters: 1,
        n_workers: 1,
        master_args: sign(&ca, "dm-master")?.0,
        worker_args,
        ..Options::default()
    };

    let mut cluster = Cluster::start(folder.path(), options).await?;
    let addr = cluster.master_addr("master1")?;
    let admin = cluster.dmctl().with_flags(sign(&ca, "ada")?.0);
    assert_eq!(call(&addr, Some(&prometheus), "pb.Master/ListConfigs", &[]).await?, Code::Ok);

    has(output(&admin, "access grant dm-worker --role admin").await?, "61044");
    wait::until("the first rule", LIMIT, || async {
        admin.ok(&words("access grant ada.example --role admin")).await.map(Some)
    })
    .await?;
    has(output(&admin, "access revoke dm-master").await?, "61044");

    for (addr, method) in [
        (&addr, "pb.Master/ListConfigs"),
        (&addr, "pb.Master/Backup"),
        (&addr, "pb.AuditLog/PutRecord"),
        (&addr, "pb.RouteCheck/CheckRoute"),
        (&addr, "pb.Links/ExchangeLinks"),
        (&addr, "pb.RouteCheck/ShareCredentials"),
        (&cluster.peer_addr("master1")?, JOIN),
        (&cluster.worker_addr("worker1")?, "pb.Worker/ShowRefusedRows"),
    ] {
        for tls in [&worker, &prometheus] {
            assert_eq!(
                call(addr, Some(tls), method, &[]).await?,
                Code::PermissionDenied,
                "{method}"
            );
        }
    }

    assert_eq!(call(&addr, Some(&prometheus), ATTACH, &[]).await?, Code::PermissionDenied);
    assert_eq!(call(&addr, Some(&worker), ATTACH, &[]).await?, Code::Ok);

    let files = ca.path_of("prometheus");
    let flags = format!(
        "--cacert {} --cert {} --key {}",
        ca.ca().display(),
        files.cert.display(),
        files.key.display()
    );
    has(curl(&format!("https://{addr}/metrics"), &words(&flags)).await?, "access_denied");

    cluster.join_master("master2")?;
    let admin = admin.at(cluster.master_addr("master2")?);
    audited(&admin, &["prometheus admin done config export", "dm-worker worker denied backup"])
        .await?;
    admin.ok(&words("access revoke dm-worker")).await?;
    wait::until("the worker's stream to end", LIMIT, || async {
        Ok(cluster.log_lines_with("refuses this worker").pop())
    })
    .await?;

    admin.ok(&words("access disable --yes")).await?;
    assert_eq!(call(&addr, Some(&prometheus), "pb.Master/ListConfigs", &[]).await?, Code::Ok);

    Ok(())
}

#[tokio::test]
async fn the_web_port_needs_a_token_and_no_certificate() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let web = format!("127.0.0.1:{}", free_port()?);
    let ca = Authority::create(folder.path(), "ca")?;
    let master_args = [sign(&ca, "dm-master")?.0, vec![format!("--web-addr={web}")]].concat();
    let cluster = Cluster::start(
        folder.path(),
        Options { n_masters: 1, n_workers: 0, master_args, ..Options::default() },
    )
    .await?;

    let get = async |path: &str| {
        curl(&format!("https://{web}{path}"), &["--cacert", &ca.ca().to_string_lossy()]).await
    };
    has(get("/api/v1/tasks").await?, "61030");

    for path in ["/metrics", "/pb.Master/ListConfigs"] {
        has(get(path).await?, "only the console");
    }

    let token = create_token(&cluster.dmctl(), "ada", "admin").await?;
    has(get(&format!("/dashboard/?token={token}")).await?, "HttpOnly; SameSite=Strict; Secure");

    Ok(())
}
