//! The answer of `throttle`: a table of settings for each group of sources that share them.

use dm_proto::pb::{ThrottleResponse, ThrottleSettings};

use super::{
    error,
    layout::{page, table},
};

pub(crate) fn render(response: &ThrottleResponse) -> String {
    if response.result {
        page(response.groups.iter().map(group))
    } else {
        error::failure(&response.msg)
    }
}

fn group(ThrottleSettings { sources, settings, replicas }: &ThrottleSettings) -> String {
    let replicas = replicas.join(", ");
    let pairs = settings
        .iter()
        .filter_map(|it| it.split_once('='))
        .chain([("replicas", replicas.as_str())]);
    let rows = pairs.map(|(key, value)| {
        [key, if matches!(value, "0" | "") { "none" } else { value }].map(str::to_owned)
    });

    format!("Limits on {}\n{}", sources.join(", "), table(["SETTING", "VALUE"], rows))
}
