//! Sends the files of many sources in several requests. A master accepts 1 MiB in one, and a file
//! with Amazon's bundle of certificates has almost a quarter of that.

use std::mem;

use anyhow::Result;
use dm_proto::pb::{OperateSourceRequest, OperateSourceResponse, SourceOp};

use crate::{app::Globals, client::retry, commands::ask_idempotent};

/// The files of one request. The rest of the master's limit is for the other fields.
const MAX_BYTES: usize = 960 << 10;

/// Sends `request`, and returns the combined answer. If a source is refused, those that this call
/// has created are removed again, as within one request. After a refused update or removal, the
/// answer lists the sources that are done.
pub(crate) async fn send(
    globals: &Globals,
    mut request: OperateSourceRequest,
) -> Result<OperateSourceResponse> {
    let mut all = OperateSourceResponse { result: true, ..OperateSourceResponse::default() };
    for config in split(mem::take(&mut request.config)) {
        let source_id = mem::take(&mut request.source_id);
        let batch = OperateSourceRequest { config, source_id, ..request.clone() };
        let mut response = ask(globals, batch).await?;
        all.sources.append(&mut response.sources);

        if !response.result {
            if request.op() == SourceOp::StartSource && !all.sources.is_empty() {
                let source_id = all.sources.iter().map(|it| it.source.clone()).collect();
                let op = SourceOp::StopSource.into();
                let removal = OperateSourceRequest { op, source_id, ..Default::default() };
                if ask(globals, removal).await?.result {
                    all.sources.clear();
                }
            }
            return Ok(OperateSourceResponse { sources: all.sources, ..response });
        }

        let separator = if all.msg.is_empty() || response.msg.is_empty() { "" } else { "; " };
        all.msg.extend([separator, &response.msg]);
    }

    Ok(all)
}

async fn ask(globals: &Globals, request: OperateSourceRequest) -> Result<OperateSourceResponse> {
    let request = OperateSourceRequest { request_id: retry::request_id(), ..request };
    ask_idempotent(globals, request, async |master, request| master.operate_source(request).await)
        .await
}

/// At least one batch. A file that is too large is alone in its batch, and the master refuses it.
fn split(files: Vec<String>) -> Vec<Vec<String>> {
    let mut batches = Vec::new();
    let mut open = Vec::new();
    let mut n_bytes = 0;
    for file in files {
        if n_bytes + file.len() > MAX_BYTES && !open.is_empty() {
            batches.push(mem::take(&mut open));
            n_bytes = 0;
        }
        n_bytes += file.len();
        open.push(file);
    }

    batches.push(open);
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_fill_each_request_in_their_order() {
        let counts = |sizes: &[usize]| {
            let batches = split(sizes.iter().map(|size| "x".repeat(*size)).collect());
            batches.iter().map(Vec::len).collect::<Vec<_>>()
        };

        assert_eq!(counts(&[]), [0]);
        assert_eq!(counts(&[227_000; 9]), [4, 4, 1]);
        assert_eq!(counts(&[2 << 20, 100, 100]), [1, 2]);
    }
}
