//! Plays `stories.txt`. The reference is the source's own answers, without any capture.

use anyhow::{Context, Result, bail, ensure};
use dm_proxy_protocol::{Dialect, Programs};

use super::client::{Client, DEPRECATE_EOF, MAX_PAYLOAD_BYTES};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Schedule {
    Undisturbed,
    /// A hold after each command, which is released.
    Released,
    /// One hold and move, after this command.
    MoveAfter(usize),
    /// A hold after each command, and a move before the last.
    MoveLate,
    BackAndForth,
}

pub(super) fn play_all(ports: [u16; 2], programs: &Programs) -> Result<()> {
    let [from, to] = Client::connect(ports, "app", 0)?.dialects;
    let facts = [
        format!("from-{from:?}"),
        format!("to-{to:?}"),
        (if from == to { "alike" } else { "" }).to_owned(),
    ];
    let mut failures = Vec::new();

    for story in include_str!("stories.txt").split("\n\n").skip(1) {
        let lines: Vec<_> = story.lines().collect();
        let (title, conditions) = lines[0].split_once(" | ").unwrap_or((lines[0], ""));
        let holds = |condition: &str| {
            facts.contains(&condition.replace('!', "")) != condition.starts_with('!')
        };
        if conditions.split_whitespace().all(holds) {
            failures.extend(
                compare(ports, programs, &lines[1..], to)
                    .err()
                    .map(|error| format!("{title}: {error:#}")),
            );
        }
    }

    ensure!(failures.is_empty(), "{}", failures.join("\n"));

    Ok(())
}

fn compare(ports: [u16; 2], programs: &Programs, lines: &[&str], to: Dialect) -> Result<()> {
    let expected = play(ports, programs, lines, Schedule::Undisturbed, 0)?;
    let mut schedules = vec![Schedule::MoveLate];
    if !lines.iter().any(|line| line.contains("\\huge") || line.contains("REPEAT")) {
        schedules.push(Schedule::Released);
        schedules.extend((0..lines.len() - 1).map(Schedule::MoveAfter));
        schedules.extend((to != Dialect::TiDb).then_some(Schedule::BackAndForth));
    }

    for (schedule, capabilities) in
        schedules.into_iter().zip([DEPRECATE_EOF, 0].into_iter().cycle())
    {
        let answers = play(ports, programs, lines, schedule, capabilities)
            .with_context(|| format!("{schedule:?}"))?;
        for ((line, answer), expected) in lines.iter().zip(&answers).zip(&expected) {
            ensure!(
                answer == expected,
                "{schedule:?}: `{line}` gave\n  {answer}\ninstead of\n  {expected}"
            );
        }
    }

    Ok(())
}

fn play(
    ports: [u16; 2],
    programs: &Programs,
    lines: &[&str],
    schedule: Schedule,
    capabilities: u32,
) -> Result<Vec<String>> {
    let mut client = Client::connect(ports, "app", capabilities)?;
    client.run(b"\x02one")?;

    let mut answers = Vec::new();
    for (line_idx, line) in lines.iter().enumerate() {
        let (line, expected_pin) = line.split_once(" => ").unwrap_or((line, ""));
        let packets =
            client.run(&encode(line.trim_start_matches('!'))?).context(line.to_owned())?;
        let error = packets.last().filter(|packet| packet.starts_with(&[0xff]));
        ensure!(
            error.is_some() == line.starts_with('!'),
            "`{line}`: {:?}",
            error.map(|packet| String::from_utf8_lossy(packet))
        );

        answers.push(if line.starts_with("\\prepare") {
            format!("{:?}", &packets[0][..5])
        } else {
            describe(&packets)
        });

        let (holds, moves) = match schedule {
            Schedule::Undisturbed => (false, false),
            Schedule::Released => (true, false),
            Schedule::MoveAfter(move_idx) => (move_idx == line_idx, true),
            Schedule::MoveLate => (true, line_idx + 2 == lines.len()),
            Schedule::BackAndForth => (true, true),
        };

        match holds.then(|| client.hold(programs)).transpose()? {
            Some(Some(pin)) => {
                ensure!(
                    !expected_pin.is_empty() && pin.to_string().contains(expected_pin),
                    "after `{line}`: {pin}"
                )
            }
            Some(None) if !expected_pin.is_empty() => {
                bail!("after `{line}`, the session would move")
            }
            Some(None) if moves => client = client.switch()?,
            _ => {}
        }
    }

    Ok(answers)
}

fn encode(line: &str) -> Result<Vec<u8>> {
    let (verb, argument) = line.split_once(' ').unwrap_or((line, ""));
    let id = argument.parse().unwrap_or(1u32).to_le_bytes();
    let execute = |flags: u8, parameters: &[u8]| {
        [&[0x17][..], &id, &[flags, 1, 0, 0, 0], parameters].concat()
    };

    Ok(match verb {
        "\\use" => [b"\x02", argument.as_bytes()].concat(),
        // Each character stands for the byte with its number.
        "\\bytes" => [3].into_iter().chain(argument.chars().map(|letter| letter as u8)).collect(),
        "\\prepare" => [b"\x16", argument.as_bytes()].concat(),
        "\\execute" => execute(0, &[]),
        "\\bind" => execute(0, b"\0\x01\xfd\0\x02\0\x03job\x01\0"),
        "\\again" => execute(0, b"\0\0\x03job\x02\x01"),
        "\\huge" => {
            // The command is three bytes short of a full packet, and the types take four.
            let value = vec![b'x'; MAX_PAYLOAD_BYTES - 21];
            execute(0, &[&[0, 0, 0xfd], &value.len().to_le_bytes()[..3], &value, &[7, 0]].concat())
        }
        "\\long" => [&[0x18][..], &id, b"\0\0long"].concat(),
        "\\rest" => execute(0, b"\0\x01\xfc\0\x02\0\x01\0"),
        "\\cursor" => execute(1, &[]),
        "\\fetch" => [&[0x1c][..], &id, &[2, 0, 0, 0]].concat(),
        "\\close" => [&[0x19][..], &id].concat(),
        "\\raw" => argument
            .split(' ')
            .map(|byte| u8::from_str_radix(byte, 16))
            .collect::<Result<_, _>>()?,
        _ => [b"\x03", line.as_bytes()].concat(),
    })
}

/// Column names and rows, without what differs between servers.
pub(super) fn describe(packets: &[Vec<u8>]) -> String {
    let parts = packets.iter().filter_map(|packet| match &packet[..] {
        [0xff, ..] => Some(&b"error"[..]),
        // EOF and OK packets. The binary rows of the stories are longer, or have other bytes here.
        [0xfe, ..] | [0, _, _, _, _, _, 0] => None,
        ok if ok.ends_with(b"Statement prepared") => None,
        [3, b'd', b'e', b'f', ..] => {
            let name = (0..4).fold(&packet[..], |rest, _| &rest[1 + usize::from(rest[0])..]);
            Some(&name[1..=usize::from(name[0])])
        }
        row => Some(&row[..row.len().min(500)]),
    });

    parts.map(|part| part.escape_ascii().to_string()).collect::<Vec<_>>().join(" ")
}
