//! Messages as JSON, for dmctl and the HTTP gateway.

mod parse;
mod render;

use std::sync::LazyLock;

use prost::Message;
use prost_reflect::DescriptorPool;

pub use self::{
    parse::{UnknownFields, parse, parse_bool},
    render::render,
};

/// The descriptors of all messages and services.
pub fn descriptors() -> &'static DescriptorPool {
    static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
        DescriptorPool::decode(crate::DESCRIPTORS).expect("invariant: the build script wrote them")
    });
    &POOL
}

/// Reads an answer that dmctl has printed. `name` is the full name of `M`, such as
/// `pb.ListMemberResponse`.
///
/// # Errors
/// `json` is not such a message. Unknown fields are ignored.
pub fn read<M: Message + Default>(name: &str, json: &serde_json::Value) -> Result<M, String> {
    let descriptor = descriptors()
        .get_message_by_name(name)
        .ok_or_else(|| format!("there is no message {name}"))?;
    parse(&descriptor, json, UnknownFields::Ignore)?
        .transcode_to()
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use prost_reflect::DynamicMessage;

    use super::*;
    use crate::pb::{self, sub_task_status::Status};

    #[test]
    fn a_printed_answer_is_read_back() {
        let error = pb::ProcessError { err_code: 7, ..Default::default() };
        let subtask = pb::SubTaskStatus {
            stage: pb::Stage::Paused.into(),
            result: Some(pb::ProcessResult { errors: vec![error], ..Default::default() }),
            status: Some(Status::Sync(pb::SyncStatus {
                remaining_bytes: -1,
                synced: true,
                ..Default::default()
            })),
            ..Default::default()
        };

        let descriptor = descriptors().get_message_by_name("pb.SubTaskStatus").unwrap();
        let printed = render(
            &DynamicMessage::decode(descriptor, subtask.encode_to_vec().as_slice()).unwrap(),
            " ",
        );
        assert_eq!(read("pb.SubTaskStatus", &serde_json::from_str(&printed).unwrap()), Ok(subtask));
    }
}
