//! The card of dm-proxy processes, on the Cluster page and on a task's Cutover tab.

use dm_model::human::{UNKNOWN, plural};
use dm_proto::pb::ProxyInfo;
use maud::{Markup, html};

use super::cluster::head;
use crate::{
    action::{Action, verbs},
    frame::Frame,
    ui::{self, Tone},
};

/// Empty without proxies.
pub(super) fn card(frame: &Frame, proxies: &[ProxyInfo]) -> Markup {
    html! { @if !proxies.is_empty() {
        (ui::card("proxies", "Proxies", "", html! {
            table.members { (head(["Proxy", "State", "Address", "Sessions"])) tbody { @for it in proxies { (row(frame, it)) } } }
        }))
    } }
}

fn row(frame: &Frame, proxy: &ProxyInfo) -> Markup {
    let (tone, state) = match proxy.state.as_str() {
        _ if frame.leaderless_since_ms.is_some() => (Tone::Neutral, "Unknown"),
        "silent" => (Tone::Bad, "Silent"),
        "contradicted" => (Tone::Bad, "Contradicted"),
        "holding" => (Tone::Busy, "Holding"),
        "held" => (Tone::Busy, "Held"),
        "waiting" => (Tone::Busy, "Waiting"),
        "forwarding" if proxy.draining => (Tone::Warn, "Draining"),
        "forwarding" => (Tone::Good, "Forwarding"),
        _ => (Tone::Neutral, "Unknown"),
    };
    html! {
        tr data-key={ (proxy.name) " " (proxy.addr) } data-proxy=(proxy.name) data-state=(state) {
            th scope="row" title=(proxy.name) { (proxy.name) " " span.tag title="Task" { (proxy.task) } }
            td data-label="State" { (ui::badge(tone, state)) }
            td.mono data-label="Address" { (proxy.addr) }
            td data-label="Sessions" { @if proxy.side.is_empty() { (UNKNOWN) } @else {
                (plural(proxy.sessions as usize, "session")) " on the " (proxy.side) ", " (proxy.server)
            } }
            td.actions { @if state == "Silent" { (ui::button(frame, &Action::new(&verbs::REMOVE_PROXY).with("proxy", &proxy.name))) } }
        }
    }
}
