use std::fs;

use dm_config::storage::Address;
use tempfile::{TempDir, tempdir};

use super::*;

const NAMES: [&str; 3] = ["d.t-schema.sql", "d.t.0.sql", METADATA];

fn owner(epoch: u64) -> Owner {
    Owner {
        cluster: ClusterId("c".into()),
        task: "t".into(),
        source: "s".into(),
        created: 1,
        epoch: Epoch(epoch),
    }
}

fn storage(folder: &TempDir) -> Storage {
    Storage::open(&Address::Folder(folder.path().display().to_string())).unwrap()
}

/// Each file contains the epoch of its writer.
async fn write(attempt: &Attempt, name: &str) {
    let content = attempt.record.owner.epoch.to_string().into_bytes();
    attempt.write(File { name: name.to_owned(), content, n_rows: 0 }).await.unwrap();
}

async fn stage(folder: &TempDir, owner: Owner) -> Attempt {
    let Opened::Begun(attempt) = open(storage(folder), owner).await.unwrap() else {
        panic!("already complete")
    };

    for name in NAMES {
        write(&attempt, name).await;
    }

    attempt
}

fn commit_record(attempt: &Attempt) -> Record {
    Record {
        commit: Some(Commit { summary: Summary::default(), n_stored_bytes: 3 }),
        ..attempt.record.clone()
    }
}

/// The contents of all files except the journal, with staged ones in brackets.
async fn contents(folder: &TempDir) -> String {
    let entries = storage(folder).list_all().await.unwrap();
    let show = |entry: &Entry| {
        let text = fs::read_to_string(folder.path().join(&entry.name)).unwrap();
        if entry.name.starts_with(STAGING) { format!("[{text}]") } else { text }
    };
    entries.iter().filter(|entry| !entry.name.contains(RECORD)).map(show).collect()
}

#[tokio::test]
async fn a_former_owner_can_neither_commit_nor_add_files() {
    let folder = &tempdir().unwrap();
    let former = stage(folder, owner(1)).await;
    let successor = stage(folder, owner(2)).await;
    assert_eq!(contents(folder).await, "[2][2][2]");

    // It was frozen after its last look at the journal.
    assert!(matches!(
        former.directory.append(&commit_record(&former)).await,
        Err(Error::Superseded { .. })
    ));
    assert!(matches!(open(storage(folder), owner(1)).await, Err(Error::Superseded { .. })));

    successor.commit(Summary::default()).await.unwrap();
    write(&former, "d.t.1.sql").await;
    assert!(matches!(former.commit(Summary::default()).await, Err(Error::Superseded { .. })));
    assert_eq!(contents(folder).await, "222");
}

#[tokio::test]
async fn a_successor_completes_an_interrupted_publication() {
    for n_published in 0..=NAMES.len() {
        let folder = &tempdir().unwrap();
        let killed = stage(folder, owner(1)).await;
        killed.directory.append(&commit_record(&killed)).await.unwrap();

        for name in &NAMES[..n_published] {
            killed.directory.publish_file(&killed.record, name).await.unwrap();
        }

        // A rename that was interrupted before its deletion.
        write(&killed, NAMES[0]).await;
        let (one, other) =
            tokio::join!(open(storage(folder), owner(2)), open(storage(folder), owner(3)));
        assert!(matches!((one, other), (Ok(Opened::Complete(_)), Ok(Opened::Complete(_)))));
        assert_eq!(contents(folder).await, "111");
    }
}

#[tokio::test]
async fn files_of_others_stay() {
    let folder = &tempdir().unwrap();
    let attempt = stage(folder, owner(1)).await;
    let other_task = Owner { task: "other".into(), ..owner(2) };
    assert!(matches!(open(storage(folder), other_task).await, Err(Error::InUse { .. })));

    fs::write(folder.path().join(METADATA), "x").unwrap();
    assert!(matches!(attempt.commit(Summary::default()).await, Err(Error::NotEmpty { .. })));
    assert!(matches!(open(storage(folder), owner(2)).await, Err(Error::NotEmpty { .. })));
    assert_eq!(contents(folder).await, "[1][1][1]x");
}

#[tokio::test]
async fn a_new_task_needs_the_old_dump_removed() {
    let folder = &tempdir().unwrap();
    stage(folder, owner(1)).await.commit(Summary::default()).await.unwrap();
    let new_task = Owner { created: 2, ..owner(2) };
    assert!(matches!(open(storage(folder), new_task.clone()).await, Err(Error::NotEmpty { .. })));

    NAMES.iter().for_each(|name| fs::remove_file(folder.path().join(name)).unwrap());
    stage(folder, new_task).await.commit(Summary::default()).await.unwrap();
    assert_eq!(contents(folder).await, "222");
}

#[tokio::test]
async fn a_dump_that_lost_a_file_gets_no_metadata() {
    let folder = &tempdir().unwrap();
    let attempt = stage(folder, owner(1)).await;
    attempt.directory.staging.delete(&attempt.record.staged_name(NAMES[1])).await.unwrap();
    assert!(matches!(attempt.commit(Summary::default()).await, Err(Error::Changed { .. })));
    assert!(!folder.path().join(METADATA).exists());
}

#[tokio::test]
async fn the_journal_of_a_newer_release_is_refused() {
    let folder = &tempdir().unwrap();
    stage(folder, owner(1)).await;
    fs::write(folder.path().join(STAGING).join("journal-0000000002"), r#"{"format": 99}"#).unwrap();
    assert!(matches!(
        open(storage(folder), owner(2)).await,
        Err(Error::NewerFormat { found: 99, .. })
    ));
    assert_eq!(contents(folder).await, "[1][1][1]");
}
