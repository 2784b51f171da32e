use std::io::Read;

use nix::sys::stat::Mode;

use super::*;

async fn switch(text: &str, timeout: Duration) -> Result<(), Error> {
    let commands =
        Commands { commands: [(TrafficCommand::Switch, text.to_owned())].into(), timeout };
    let endpoints =
        Endpoints { task: "a; b".into(), source: "db1:3306".into(), target: "[::1]:4000".into() };
    commands.run(TrafficCommand::Switch, &endpoints).await
}

#[tokio::test]
async fn a_command_gets_the_endpoints_and_its_failure_quotes_both_outputs() {
    let text = "echo $DM_TASK $DM_SOURCE_HOST $DM_SOURCE_PORT; \
                printf \"$DM_TARGET_HOST\\033$DM_TARGET_PORT\" >&2; exit 3";
    let error = switch(text, DEFAULT_TIMEOUT).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "the switch command failed (exit status: 3): a; b db1 3306 ::1 4000"
    );
}

#[tokio::test]
async fn only_the_end_of_a_long_output_is_kept() {
    let error = switch("seq 200000; false", DEFAULT_TIMEOUT).await.unwrap_err().to_string();
    assert!(error.ends_with(" 199999 200000") && error.len() < 600, "{error}");
}

#[tokio::test]
async fn endless_output_does_not_defeat_the_timeout() {
    let error = switch("yes", Duration::from_millis(100)).await.unwrap_err();
    assert!(error.to_string().starts_with("the switch command was killed after 100ms"), "{error}");
}

#[tokio::test]
async fn a_background_process_does_not_delay_the_success() {
    switch("yes &", DEFAULT_TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn dropping_a_run_kills_the_children_of_the_shell() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("fifo");
    nix::unistd::mkfifo(&path, Mode::S_IRWXU).unwrap();

    let text = format!("(sleep 5; echo survived) > {} & wait", path.display());
    let mut fifo = tokio::select! {
        result = switch(&text, DEFAULT_TIMEOUT) => panic!("{result:?}"),
        opened = tokio::task::spawn_blocking(|| std::fs::File::open(path)) => {
            opened.unwrap().unwrap()
        }
    };
    let mut written = String::new();
    fifo.read_to_string(&mut written).unwrap();
    assert_eq!(written, "");
}
