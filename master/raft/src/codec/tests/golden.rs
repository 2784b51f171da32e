//! Bytes as they are written. After an addition, `UPDATE_EXPECT=1` writes the files again. Each
//! release keeps a copy of them in `tests/releases`, which never changes.

use std::{fmt::Write, fs};

use expect_test::expect_file;

use super::*;

/// Readable bytes, so that a change can be reviewed.
fn escaped(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

fn unescaped(text: &str) -> Vec<u8> {
    let mut rest = text.bytes();
    let mut bytes = Vec::new();
    while let Some(byte) = rest.next() {
        bytes.push(match (byte == b'\\').then(|| rest.next().unwrap()) {
            None => byte,
            Some(b'x') => hex::decode([rest.next().unwrap(), rest.next().unwrap()]).unwrap()[0],
            Some(b'n') => b'\n',
            Some(b'r') => b'\r',
            Some(b't') => b'\t',
            Some(quoted) => quoted,
        });
    }

    bytes
}

/// An old master must read what a new one writes, so unused new fields must not appear in the
/// bytes.
#[test]
fn the_bytes_of_each_release_are_read_and_written_unchanged() {
    let entries =
        fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/releases")).unwrap();
    let releases: Vec<_> =
        entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir()).collect();
    assert!(!releases.is_empty());

    for release in releases {
        for line in fs::read_to_string(release.join("golden_commands.txt")).unwrap().lines() {
            assert_eq!(
                escaped(&encode_command(&decode_command(&unescaped(line).into()).unwrap())),
                line
            );
        }

        let state = fs::read_to_string(release.join("golden_state.txt")).unwrap().replace('\n', "");
        let mut written = Vec::new();
        write(&mut written, &read_last::<Parts>("snapshot", &unescaped(&state)).unwrap());
        assert_eq!(escaped(&written), state);
    }
}

#[test]
fn commands_are_written_as_they_always_were() {
    let fill = Fill::plain();
    let mut seen = BTreeSet::new();
    let mut text = String::new();
    for command in commands::examples(&fill) {
        if seen.insert(command.name()) {
            writeln!(text, "{}", escaped(&encode_command(&stamped(command, &fill)))).unwrap();
        }
    }

    expect_file!["golden_commands.txt"].assert_eq(&text);
}

#[test]
fn records_are_written_as_they_always_were() {
    let mut bytes = Vec::new();
    write(&mut bytes, &parts::full(&Fill::plain()));
    let text: Vec<String> = bytes.chunks(160).map(escaped).collect();
    expect_file!["golden_state.txt"].assert_eq(&(text.join("\n") + "\n"));
}
