//! Everything that is written can be read again; unknown parts are never skipped; the format does
//! not change.

mod commands;
mod cutovers;
mod golden;
mod parts;
mod shards;

use std::collections::BTreeSet;

use dm_model::Revision;
use dm_model::UnixMillis;
use dm_state::{ClientId, ClientSeq};
use proptest::prelude::*;

use super::*;

/// The values in the examples.
#[derive(Debug, Clone)]
struct Fill {
    text: String,
    bytes: Vec<u8>,
    number: u64,
}

impl Fill {
    fn plain() -> Self {
        Self { text: "text".into(), bytes: vec![1, 255, 7], number: 7 }
    }
}

fn fills() -> impl Strategy<Value = Fill> {
    let number = prop_oneof![Just(0), Just(u64::MAX), any::<u64>()];
    ("\\PC{0,30}", proptest::collection::vec(any::<u8>(), 0..40), number)
        .prop_map(|(text, bytes, number)| Fill { text, bytes, number })
}

fn stamped(command: Command, fill: &Fill) -> Entry {
    let client = ClientSeq { client: ClientId(fill.text.clone()), seq: fill.number };
    Entry { time: UnixMillis(fill.number.cast_signed()), client: Some(client), command }
}

fn read_back(entry: &Entry) {
    let bytes = encode_command(entry);
    let read = decode_command(&bytes).unwrap();
    assert_eq!(&read, entry);
    assert_eq!(encode_command(&read), bytes);
}

#[test]
fn there_is_an_example_of_every_kind_of_command() {
    let examples = commands::examples(&Fill::plain());
    let kinds: BTreeSet<&str> = examples.iter().map(Command::name).collect();
    assert_eq!(kinds, Command::KINDS.iter().copied().collect());
}

proptest! {
    #[test]
    fn commands_read_back_as_written(fill in fills()) {
        for command in commands::examples(&fill) {
            read_back(&stamped(command.clone(), &fill));
            read_back(&Entry::new(UnixMillis(0), command));
        }
    }

    #[test]
    fn records_of_the_state_read_back_as_written(fill in fills()) {
        let parts = parts::full(&fill);
        let mut bytes = Vec::new();
        write(&mut bytes, &parts);
        prop_assert_eq!(read_last::<Parts>("snapshot", &bytes).unwrap(), parts);
    }

    #[test]
    fn states_that_commands_make_read_back_as_written(fill in fills()) {
        let mut state = State::default();
        for (index, command) in (1..).zip(commands::examples(&fill)) {
            let entry = stamped(command, &Fill { number: index, ..fill.clone() });
            dm_state::apply(&mut state, entry.metadata(Revision(index)), entry.command);
            let bytes = encode_state(&state);
            let read = decode_state(&bytes).unwrap();
            prop_assert_eq!(&read, &state);
            prop_assert_eq!(encode_state(&read), bytes);
        }

        prop_assert!(state.to_parts().tasks.len() == 1 && !state.to_parts().meta.is_empty());
    }

    #[test]
    fn bytes_that_are_no_command_give_an_error(
        bytes in proptest::collection::vec(any::<u8>(), 0..200)
    ) {
        let bytes = Bytes::from(bytes);
        prop_assert!(decode_command(&bytes).is_err());
        prop_assert!(decode_state(&bytes).is_err());
    }
}

/// A command with another label.
fn labelled(since: u32, name: &str) -> Bytes {
    let command = commands::examples(&Fill::plain()).remove(0);
    let mut bytes = Vec::new();
    write(&mut bytes, &Label { since, name: name.into() });
    write(&mut bytes, &Entry::new(UnixMillis(5), command));
    bytes.into()
}

#[test]
fn a_command_that_is_not_known_stops_the_reader_with_a_clear_error() {
    assert!(decode_command(&labelled(1, "Bootstrap")).is_ok());
    for since in [1, COMMAND_VERSION + 1] {
        let error = decode_command(&labelled(since, "FlyToTheMoon")).unwrap_err();
        assert!(matches!(
            error,
            Corrupt::UnknownCommand { since: reported, .. } if reported == since
        ));
        assert!(
            error.to_string().contains("FlyToTheMoon") && error.to_string().contains("upgrade"),
            "{error}"
        );
    }
}

#[test]
fn an_unknown_field_or_value_is_not_skipped() {
    #[derive(Serialize)]
    struct Later<'a> {
        key: &'a str,
        value: Vec<u8>,
        colour: &'a str,
    }
    let mut bytes = Vec::new();
    write(&mut bytes, &Later { key: "k", value: vec![1], colour: "red" });
    let error = read_last::<dm_state::command::PutMeta>("command", &bytes).unwrap_err();
    assert!(matches!(&error, Corrupt::Unknown { field, .. } if field == "colour"), "{error}");

    let mut bytes = Vec::new();
    write(&mut bytes, &"Resting");
    assert!(matches!(
        read_last::<dm_model::Stage>("stage", &bytes),
        Err(Corrupt::Unreadable { .. })
    ));

    let mut bytes = encode_state(&State::default());
    assert!(decode_state(&bytes).is_ok());
    bytes.push(0);
    assert!(matches!(decode_state(&bytes), Err(Corrupt::Unknown { .. })));
    bytes[0] += 1;
    assert!(matches!(decode_state(&bytes), Err(Corrupt::Version(3))));
}

#[test]
fn a_meta_write_is_decoded_directly_unless_something_is_unknown() {
    let put = dm_state::command::PutMeta { key: "k".into(), value: vec![1, 255] };
    let entry = stamped(Command::PutMeta(put), &Fill::plain());
    let mut bytes = Vec::new();
    write(&mut bytes, &entry);
    assert_eq!(meta_write::decode("PutMeta", &bytes), Some(entry));

    write(&mut bytes, &"colour");
    write(&mut bytes, &"red");
    assert_eq!(meta_write::decode("PutMeta", &bytes), None);

    // The first byte has the number of fields, so the trailing bytes become an unknown field.
    bytes[0] += 1;
    assert_eq!(meta_write::decode("PutMeta", &bytes), None);
}
