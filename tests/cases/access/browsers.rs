//! What a foreign page can make a browser send, and the life of a cookie.

use anyhow::{Context, Result};
use dm_access::{Change, Digest, Policy, Role, Rules, session};
use dm_model::UnixMillis;
use dm_tests::cluster::{Cluster, Options};
use tonic::Code;

use crate::access::fixture::{JOIN, call, create_token, curl, has, with_token, words};

/// A path without a page: 404 shows that the guard has let the request pass.
const PAGE: &str = "/dashboard/nothing";
const PASSED: &str = "404 Not Found";

async fn foreign_pages_are_refused(cluster: &Cluster, cookie: &str) -> Result<()> {
    let addr = cluster.master_addr("master1")?;
    let post = async |path: &str, header: &str| {
        let args = [
            "-XPOST",
            "-H",
            "Content-Type: application/grpc",
            "-H",
            &format!("Cookie: {cookie}"),
            "-H",
            header,
        ];
        curl(&format!("http://{addr}{path}"), &args).await
    };

    for path in [PAGE, "/dashboard/login", "/api/v1/tasks", "/pb.Master/ListConfigs"] {
        has(post(path, "Origin: http://127.0.0.1:1").await?, "61033");
        has(post(path, "Sec-Fetch-Site: same-site").await?, "61033");
        has(post(path, "Host: evil.example").await?, "61034");
    }

    for header in [format!("Origin: http://{addr}").as_str(), "Host: dm.example:80"] {
        let answer = post(PAGE, header).await?;
        assert!(answer.starts_with("HTTP/1.1") && !answer.contains("code=610"), "{answer}");
    }

    has(
        curl(&format!("http://{addr}/api/v1/tasks"), &["-H", "Host: evil.example"]).await?,
        "61034",
    );
    assert_eq!(
        call(&cluster.peer_addr("master1")?, None, JOIN, &[("origin", "null")]).await?,
        Code::PermissionDenied
    );

    Ok(())
}

#[tokio::test]
async fn foreign_pages_and_expired_cookies_are_refused() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let master_args = vec!["--allowed-hosts=dm.example".to_owned()];
    let cluster = Cluster::start(
        folder.path(),
        Options { n_masters: 1, n_workers: 0, master_args, ..Options::default() },
    )
    .await?;

    let addr = cluster.master_addr("master1")?;
    let get = async |path: &str, cookie: &str| {
        curl(&format!("http://{addr}{path}"), &["-H", &format!("Cookie: é=1; {cookie}")]).await
    };

    foreign_pages_are_refused(&cluster, "").await?;
    has(get(PAGE, "").await?, PASSED);

    let admin = with_token(
        &cluster.dmctl(),
        folder.path(),
        &create_token(&cluster.dmctl(), "ada", "admin").await?,
    )?;
    let token = create_token(&admin, "vi", "viewer").await?;
    has(get(PAGE, "").await?, "location: /dashboard/login?next=%2Fdashboard%2Fnothing");
    has(get("/dashboard/?token=wrong", "").await?, "next=%2Fdashboard%2F&reason=invalid");

    let answer = get(&format!("{PAGE}?token={token}&a=1"), "").await?;
    has(answer.clone(), "location: /dashboard/nothing?a=1\r");

    let cookie = answer
        .lines()
        .find_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next())
        .context("find the cookie")?;
    has(get(PAGE, cookie).await?, PASSED);
    has(get("/api/v1/tasks", cookie).await?, "401 Unauthorized");
    foreign_pages_are_refused(&cluster, cookie).await?;

    let (name, _) = cookie.split_once('=').context("split the cookie")?;
    has(get(PAGE, &format!("{name}={}", cookie_of_1970(&token)?)).await?, "reason=expired");
    admin.ok(&words("access revoke vi")).await?;
    has(get(PAGE, cookie).await?, "location: /dashboard/login");

    Ok(())
}

fn cookie_of_1970(token: &str) -> Result<String> {
    let grant =
        Change::Grant { name: "vi".into(), role: Role::Admin, token: Some(Digest::of(token)) };
    let rules = Rules::default().changed(&[grant], Digest::default())?;

    Ok(session::begin(
        &Policy { rules: &rules, settings: dm_access::Settings::default() },
        token,
        UnixMillis(0),
    )?)
}
