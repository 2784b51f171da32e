//! The card of dm-proxy processes, on the Cluster page and on a task's Cutover tab.
//!
//! The console says *pause* for a hold. A proxy is contradicted if it does not obey masters that
//! were restored from a backup, because they may lack a cutover.

use dm_model::human::{UNKNOWN, plural};
use dm_proto::{cluster::ProxyState, pb::ProxyInfo};
use maud::{Html, html};

use super::cluster::head;
use crate::{
    action::{Action, verbs},
    frame::Frame,
    ui::{self, Tone},
};

/// Empty without proxies.
pub(super) fn card(frame: &Frame, proxies: &[ProxyInfo]) -> Html {
    html! {
        @if !proxies.is_empty() {
            (ui::card(
                "proxies",
                "Proxies",
                "",
                html! {
                    table.members {
                        (head(["Proxy", "State", "Address", "Sessions"]))
                        tbody { @for it in proxies { (row(frame, it)) } }
                    }
                },
            ))
        }
    }
}

fn row(frame: &Frame, proxy: &ProxyInfo) -> Html {
    let (tone, state) = match proxy.state() {
        _ if frame.leaderless_since_ms.is_some() => (Tone::Neutral, "Unknown"),
        Some(ProxyState::Silent) => (Tone::Bad, "Silent"),
        Some(ProxyState::Contradicted) => (Tone::Bad, "Contradicted"),
        Some(ProxyState::Holding) => (Tone::Busy, "Pausing"),
        Some(ProxyState::Held) => (Tone::Busy, "Paused"),
        Some(ProxyState::Waiting) => (Tone::Busy, "Waiting"),
        Some(ProxyState::Forwarding) if proxy.draining => (Tone::Warn, "Draining"),
        Some(ProxyState::Forwarding) => (Tone::Good, "Forwarding"),
        Some(ProxyState::Unknown) | None => (Tone::Neutral, "Unknown"),
    };

    let is_removable =
        frame.leaderless_since_ms.is_none() && proxy.state() == Some(ProxyState::Silent);
    html! {
        tr data-key={ (proxy.name) " " (proxy.addr) } data-proxy=(proxy.name) data-state=(state) {
            th scope="row" title=(proxy.name) {
                (proxy.name) " " span.tag title="Task" { (proxy.task) }
            }
            td data-label="State" { (ui::badge(tone, state)) }
            td.mono data-label="Address" { (proxy.addr) }
            td data-label="Sessions" {
                @if proxy.side.is_empty() {
                    (UNKNOWN)
                } @else {
                    (plural(proxy.sessions as usize, "session")) " on the " (proxy.side) ", "
                    (proxy.server)
                }
            }
            td.actions {
                @if is_removable {
                    (ui::button(
                        frame,
                        &Action::new(&verbs::REMOVE_PROXY).with("proxy", &proxy.name),
                    ))
                }
            }
        }
    }
}
