//! Limits the answer of `FollowCutover` to the script that the request names. The audit log records
//! only that name, so no other script may leave the master.

use dm_proto::pb;

use crate::{api::ApiError, context::Context, cutover::requests, leader_state::LeaderState};

pub(crate) async fn follow(
    context: &Context,
    leading: &LeaderState,
    request: pb::FollowCutoverRequest,
) -> Result<pb::CutoverResponse, ApiError> {
    let wanted = request.script.clone();
    let mut response = requests::follow(context, leading, request).await?;
    if let Some(name) = wanted {
        response.scripts.retain(|script| script.name == name);
    }

    Ok(response)
}
