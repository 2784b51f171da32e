//! Invalid requests, huge bodies and floods of connections.

use anyhow::{Context, Result};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::fixture::{Api, NO_BODY, task_object};

#[tokio::test]
async fn errors_have_the_two_forms_of_dm() -> Result<()> {
    let api = Api::start(1, 0).await?;
    let mut task = task_object("t", 1);
    task["target_config"]["password"] = json!(123_456);

    for (request, body, text) in [
        ("GET nothing", NO_BODY, "there is no operation GET /api/v1/nothing; see /api/v1/docs"),
        ("GET tasks/", NO_BODY, "there is no operation GET /api/v1/tasks/; see /api/v1/docs"),
        ("DELETE tasks/t?force=yes", NO_BODY, "force must be of type boolean"),
        ("POST tasks", NO_BODY, "body.task is missing"),
        (
            "POST tasks",
            &json!({"task": task}),
            "body.task.target_config.password must be of type string",
        ),
    ] {
        assert_eq!(api.expect(400, request, body).await?, json!({"error": text}));
    }

    assert_eq!(api.curl("POST tasks", &["-d", &"[".repeat(50_000)]).await?.0, 400);
    assert_eq!(api.curl("GET sources/nobody", &[]).await?, (404, String::new()));

    api.fails(46018, "GET tasks/nobody", NO_BODY).await?;
    api.fails(46008, "GET sources/nobody/status", NO_BODY).await?;
    api.fails(0, "POST tasks/nobody/stop", NO_BODY).await?;
    assert_eq!(api.curl("POST /pb.Master/ListMember", &["-d", "x"]).await?.0, 404);

    Ok(())
}

#[tokio::test]
async fn a_body_of_100_mb_is_refused_without_being_kept() -> Result<()> {
    let mut api = Api::start(1, 0).await?;
    let path = api.cluster.folder().join("body");
    std::fs::File::create(&path)?.set_len(100 << 20)?;

    let status = format!("/proc/{}/status", api.cluster.process("master1")?.pid());
    let peak_kib = || -> Result<u64> {
        let text = std::fs::read_to_string(&status)?;
        Ok(text
            .split_whitespace()
            .skip_while(|word| *word != "VmHWM:")
            .nth(1)
            .context("find the peak")?
            .parse()?)
    };
    let before = peak_kib()?;

    for header in ["Expect: 100-continue", "Expect:", "Transfer-Encoding: chunked"] {
        let (status, body) =
            api.curl("POST tasks", &["-H", header, "-T", &path.to_string_lossy()]).await?;
        assert!(status == 413 && body.contains("61003"), "{header}: {status} {body}");
    }

    assert!(peak_kib()? < before + (50 << 10));
    api.get("tasks").await.map(drop)
}

#[tokio::test]
async fn a_thousand_open_connections_lock_nobody_out() -> Result<()> {
    let api = Api::start(1, 1).await?;
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;

    let addr = api.cluster.master_addr("master1")?;
    let idle = format!("GET /status HTTP/1.1\r\nHost: {addr}\r\n\r\n");
    let stalled = format!(
        "POST /api/v1/tasks HTTP/1.1\r\nHost: {addr}\r\nExpect: 100-continue\r\n\
         Content-Length: 9\r\n\r\n"
    );

    for request in ["", &idle, &stalled] {
        let mut open = Vec::new();
        for _ in 0..1000 {
            let mut stream = TcpStream::connect(&addr).await?;
            if !request.is_empty() {
                stream.write_all(request.as_bytes()).await?;
                stream.read_u8().await.context("every request gets a response")?;
            }
            open.push(stream);
        }

        let members = api.cluster.dmctl().ok(&["list-member", "--worker"]).await?;
        assert_eq!(members["members"][0]["worker"]["workers"][0]["stage"], "free");
        assert_eq!(api.curl("GET /metrics", &[]).await?.0, 200);

        let (status, body) = api.curl("GET tasks", &[]).await?;
        assert!(status == 200 || (request == stalled && body.contains("61005")), "{status} {body}");
    }

    Ok(())
}
