//! Decides whether a dump has replaced a subtask's meta tables (exactly-once.md rule 4).
//!
//! A dump is loaded one table after the other, so progress and rows do not go back together, and
//! whatever the subtask writes meanwhile is lost or repeated. The progress rows cannot show this:
//! a physical restore also resets them, and the dump of an idle subtask does not.
//!
//! So each subtask stores a marker: a FLOAT with more digits than a server prints. A dump rounds
//! it. Copies of the data files, replication, OPTIMIZE TABLE and ALTER TABLE keep it exact.
//! `tests/cases/cluster/ordinary_events.rs` tries dumps, rebuilds and a copy of the data files.

/// A row of `dm_applier_marker`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Marker {
    /// Random, so that the rows of a dump never collide with one that is written during its load.
    pub id: String,
    /// The identity of the server to which it was written.
    pub server: String,
    /// The FLOAT is no longer exact, so the row was loaded from a dump.
    pub is_rounded: bool,
    /// An owner has detected the load, and has recorded that in the row. The flag is replicated, so
    /// the server's replicas are refused too.
    pub is_refused: bool,
}

/// What has happened to a subtask since `start-task`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum History<'a> {
    /// It has not run, so it has written nothing during a load.
    New,
    /// It has run. `last_server` is the identity of the target server at this owner's latest
    /// takeover, if it has made one.
    HasRun { last_server: Option<&'a str> },
}

/// What a takeover does about the markers that it finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MarkerVerdict {
    Keep,
    Replace,
    /// The rows in the target may not match the progress.
    Refuse,
}

/// Evaluates the `markers` of a subtask that were read from `server`.
pub fn evaluate(markers: &[Marker], server: &str, history: History<'_>) -> MarkerVerdict {
    if let History::HasRun { last_server } = history {
        // A rounded marker only proves a load if the subtask has used this server before. Any other
        // server may be a replica that was created from a dump.
        let is_loaded_here = |marker: &Marker| {
            marker.is_rounded && (marker.server == server || last_server == Some(server))
        };
        if markers.iter().any(|marker| marker.is_refused || is_loaded_here(marker)) {
            return MarkerVerdict::Refuse;
        }
    }

    match markers {
        [only] if only.server == server && !only.is_rounded && !only.is_refused => {
            MarkerVerdict::Keep
        }
        _ => MarkerVerdict::Replace,
    }
}

#[cfg(test)]
mod tests {
    use super::{
        MarkerVerdict::{Keep, Refuse, Replace},
        *,
    };

    #[test]
    fn only_a_load_into_a_server_in_use_is_refused() {
        let exact =
            Marker { id: "1".into(), server: "a".into(), is_rounded: false, is_refused: false };
        let rounded = Marker { is_rounded: true, ..exact.clone() };
        let refused = Marker { is_refused: true, ..rounded.clone() };
        let moved = History::HasRun { last_server: None };
        let on = |server| History::HasRun { last_server: Some(server) };

        for (event, markers, server, history, verdict) in [
            ("a restart or a physical restore", vec![&exact], "a", on("a"), Keep),
            ("an upgrade", vec![], "a", moved, Replace),
            ("a failover of the target", vec![&exact], "b", on("a"), Replace),
            ("a replica that was created from a dump", vec![&rounded], "b", on("a"), Replace),
            ("a load under a stopped task", vec![&refused], "a", History::New, Replace),
            ("a load, and a lost worker", vec![&rounded], "a", moved, Refuse),
            ("a load of the former primary's dump", vec![&rounded], "b", on("b"), Refuse),
            ("a takeover during the load", vec![&exact, &rounded], "a", on("a"), Refuse),
            ("a refusal, and a failover of the target", vec![&refused], "b", moved, Refuse),
        ] {
            let markers: Vec<Marker> = markers.into_iter().cloned().collect();
            assert_eq!(evaluate(&markers, server, history), verdict, "{event}");
        }
    }
}
