//! Renders the results of handlers as DM's gRPC responses.
//!
//! DM reports a failed command in the response, as `result: false` and a text in `msg`. A gRPC
//! status is only for requests that never reach a handler, and for RPCs whose response has no such
//! fields.

use dm_model::MasterName;
use dm_proto::pb;
use tonic::{Code, Response, Status};

use crate::{
    api::{ApiError, PerSource, SourceOutcome, task::start_task::StartedTask},
    error::{Error, ErrorKind},
};

/// A request of DM's protocol.
pub(super) trait DmRequest {
    type Response: DmResponse;

    /// The response with only the fields that do not depend on the result.
    fn blank_response(&self, _master: &MasterName) -> Self::Response {
        Self::Response::default()
    }
}

/// A response of DM's protocol. Both methods complete a blank response.
pub(super) trait DmResponse: Default {
    /// What the handler returns on success.
    type Output;

    fn success(self, output: Self::Output) -> Self;
    fn failure(self, error: ApiError) -> Self;
}

/// Completes a blank response with the result of its handler.
pub(super) fn respond<R: DmResponse>(blank: R, result: Result<R::Output, ApiError>) -> Response<R> {
    Response::new(match result {
        Ok(output) => blank.success(output),
        Err(error) => blank.failure(error),
    })
}

/// DM's text: `[code=…], Message: …` if the error has a code, otherwise only the message.
fn text(error: &ApiError) -> String {
    if let ApiError::Coded(error) = error { error.text() } else { error.to_string() }
}

/// Clients retry by the code: `FailedPrecondition` means "certainly not executed", and `Unknown`
/// "possibly executed". `Unavailable` is reserved for connection errors.
impl From<ApiError> for Status {
    fn from(error: ApiError) -> Self {
        let code = match error.kind() {
            ErrorKind::NotAccepted => Code::FailedPrecondition,
            ErrorKind::OutcomeUnknown => Code::Unknown,
            ErrorKind::Unauthenticated => Code::Unauthenticated,
            ErrorKind::PermissionDenied => Code::PermissionDenied,
            ErrorKind::ResourceExhausted => Code::ResourceExhausted,
            // Clients know every rejection by the state machine as `InvalidArgument`.
            ErrorKind::NotFound if matches!(error, ApiError::Coded(_)) => Code::InvalidArgument,
            ErrorKind::NotFound => Code::NotFound,
            ErrorKind::InvalidArgument | ErrorKind::Conflict => Code::InvalidArgument,
            ErrorKind::InvalidConfig | ErrorKind::DependencyFailed | ErrorKind::Internal => {
                Code::Internal
            }
        };

        Self::new(code, text(&error))
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        ApiError::from(error).into()
    }
}

fn source_responses(outcomes: Vec<SourceOutcome>) -> Vec<pb::CommonWorkerResponse> {
    let render = |SourceOutcome { source, worker, result }| pb::CommonWorkerResponse {
        result: result.is_ok(),
        msg: result.unwrap_or_else(|error| text(&error)),
        source,
        worker,
    };
    outcomes.into_iter().map(render).collect()
}

/// Implements both traits for RPCs whose failure is only a text in `msg`. The closure at the start
/// builds the response from the handler's output; each row is `Request | … => Response`.
macro_rules! plain_responses {
    (|$value:tt: $output:ty| $success:expr; $($($request:ident)|+ => $response:ident,)*) => {$(
        $(impl DmRequest for pb::$request {
            type Response = pb::$response;
        })+

        impl DmResponse for pb::$response {
            type Output = $output;

            fn success(self, $value: $output) -> Self {
                $success
            }

            fn failure(self, error: ApiError) -> Self {
                Self { msg: text(&error), ..self }
            }
        }
    )*};
}

plain_responses! {
    |(): ()| Self { result: true, msg: String::new() };
    OfflineMemberRequest => OfflineMemberResponse,
    OperateLeaderRequest => OperateLeaderResponse,
    RebalanceRequest => RebalanceResponse,
    TransferSourceRequest => TransferSourceResponse,
}

plain_responses! {
    |done: PerSource|
        Self { result: true, msg: done.note, sources: source_responses(done.sources) };
    HandleErrorRequest => HandleErrorResponse,
    OperateRelayRequest => OperateRelayResponse,
    PurgeWorkerRelayRequest => PurgeWorkerRelayResponse,
    OperateSchemaRequest => OperateSchemaResponse,
    StartValidationRequest => StartValidationResponse,
    StopValidationRequest => StopValidationResponse,
    UpdateValidationRequest => UpdateValidationResponse,
}

impl DmRequest for pb::OperateTableRequest {
    type Response = pb::OperateTableResponse;
}

impl DmResponse for pb::OperateTableResponse {
    type Output = (PerSource, Option<pb::RowLoss>);

    fn success(self, (done, loss): Self::Output) -> Self {
        Self { result: true, msg: done.note, sources: source_responses(done.sources), loss }
    }

    fn failure(self, error: ApiError) -> Self {
        Self { msg: text(&error), loss: unconfirmed_loss(error), ..self }
    }
}

impl DmRequest for pb::RepairValidationRequest {
    type Response = pb::RepairValidationResponse;
}

impl DmResponse for pb::RepairValidationResponse {
    type Output = Self;

    fn success(self, response: Self) -> Self {
        response
    }

    fn failure(self, error: ApiError) -> Self {
        Self { msg: text(&error), loss: unconfirmed_loss(error), ..self }
    }
}

fn unconfirmed_loss(error: ApiError) -> Option<pb::RowLoss> {
    if let ApiError::LossNotConfirmed { loss, .. } = error { Some(*loss) } else { None }
}

plain_responses! {
    |response: Self| response;
    ChangeAccessRequest => ChangeAccessResponse,
    ListAccessRequest => ListAccessResponse,
    ListAuditRequest => ListAuditResponse,
    CheckTaskRequest => CheckTaskResponse,
    DrainWorkerRequest => DrainWorkerResponse,
    EncryptRequest => EncryptResponse,
    GetCfgRequest => GetCfgResponse,
    GetDiagnosticsRequest => GetDiagnosticsResponse,
    ExplainRequest => ExplainResponse,
    GetInventoryRequest => GetInventoryResponse,
    GetShardGridRequest => GetShardGridResponse,
    GetTimelineRequest => GetTimelineResponse,
    ListCopyProgressRequest => ListCopyProgressResponse,
    GetSubTaskCfgRequest => GetSubTaskCfgResponse,
    GetObjectsRequest | PutTopologyRequest | PutSourceRequest | EnableSourceRequest |
        ListSourceTablesRequest
        | PutTaskRequest | LaunchTaskRequest | DeleteTaskRequest | ListMigrateTargetsRequest |
        OperateTemplateRequest
        => ObjectsResponse,
    ListConfigsRequest => ListConfigsResponse,
    ListMemberRequest => ListMemberResponse,
    OperateSourceRequest => OperateSourceResponse,
    QueryStatusListRequest => QueryStatusListResponse,
    ShowDdlLocksRequest => ShowDdlLocksResponse,
    ShowRefusedRowsRequest => ShowRefusedRowsResponse,
    ThrottleRequest => ThrottleResponse,
    UnlockDdlLockRequest => UnlockDdlLockResponse,
    UpdateTaskRequest => UpdateTaskResponse,
    GetValidationStatusRequest => GetValidationStatusResponse,
    GetValidationErrorRequest => GetValidationErrorResponse,
    OperateValidationErrorRequest => OperateValidationErrorResponse,
    ValidationReportRequest => ValidationReportResponse,
    CheckStatementsRequest | GetStatementCheckRequest => StatementCheckResponse,
    MirrorRequest | GetMirrorRequest => MirrorResponse,
    PrepareRequest => PrepareResponse,
    CheckCutoverRequest | CheckRollbackRequest => CheckCutoverResponse,
    StartCutoverRequest | FollowCutoverRequest | OperateCutoverRequest | RollbackRequest
        => CutoverResponse,
    ListCutoversRequest => ListCutoversResponse,
}

/// For responses that repeat the request's operation.
macro_rules! operation_responses {
    ($($request:ident => $response:ident,)*) => {
        $(
            impl DmRequest for pb::$request {
                type Response = pb::$response;

                fn blank_response(&self, _master: &MasterName) -> Self::Response {
                    pb::$response { op: self.op().into(), ..Default::default() }
                }
            }

            impl DmResponse for pb::$response {
                type Output = PerSource;

                fn success(self, done: PerSource) -> Self {
                    Self {
                        result: true,
                        msg: done.note,
                        sources: source_responses(done.sources),
                        ..self
                    }
                }

                fn failure(self, error: ApiError) -> Self {
                    Self { msg: text(&error), ..self }
                }
            }
        )*
    };
}

operation_responses! {
    OperateTaskRequest => OperateTaskResponse,
    OperateWorkerRelayRequest => OperateWorkerRelayResponse,
}

impl DmRequest for pb::StartTaskRequest {
    type Response = pb::StartTaskResponse;
}

impl DmResponse for pb::StartTaskResponse {
    type Output = StartedTask;

    fn success(self, StartedTask { subtasks, check_result }: StartedTask) -> Self {
        Self {
            result: true,
            msg: subtasks.note,
            sources: source_responses(subtasks.sources),
            check_result,
        }
    }

    fn failure(self, error: ApiError) -> Self {
        match error {
            ApiError::PrecheckFailed { report } => Self { check_result: report, ..self },
            ApiError::PlanNotConfirmed { plan } => {
                Self { msg: Error::PlanNotShown.text(), check_result: plan, ..self }
            }
            error => Self { msg: text(&error), ..self },
        }
    }
}

impl DmRequest for pb::TransferLeaderRequest {
    type Response = pb::TransferLeaderResponse;

    fn blank_response(&self, master: &MasterName) -> Self::Response {
        pb::TransferLeaderResponse { old_leader: master.to_string(), ..Default::default() }
    }
}

impl DmResponse for pb::TransferLeaderResponse {
    type Output = Self;

    fn success(self, response: Self) -> Self {
        response
    }

    fn failure(self, error: ApiError) -> Self {
        match error {
            ApiError::TransferIncomplete { reason, transfer } => {
                Self { result: false, msg: reason, ..*transfer }
            }
            error => Self { msg: text(&error), ..self },
        }
    }
}

impl DmRequest for pb::CheckProgressRequest {
    type Response = pb::CheckProgressResponse;
}

impl DmResponse for pb::CheckProgressResponse {
    type Output = Self;

    fn success(self, response: Self) -> Self {
        response
    }

    /// The message has no error field; zero steps mean that no progress is known.
    fn failure(self, _error: ApiError) -> Self {
        self
    }
}

#[cfg(test)]
mod tests {
    use dm_model::TaskName;
    use dm_state::Rejection;

    use super::*;

    fn failed<R: DmRequest>(request: R, error: ApiError) -> R::Response {
        respond(request.blank_response(&MasterName::parse("m1").unwrap()), Err(error)).into_inner()
    }

    #[test]
    fn a_failure_keeps_the_fields_that_describe_the_request() {
        let pause = pb::OperateTaskRequest { op: pb::TaskOp::Pause.into(), ..Default::default() };
        let response = failed(pause, ApiError::task_not_found("t"));
        assert_eq!((response.result, response.op()), (false, pb::TaskOp::Pause));
        assert_eq!(
            response.msg,
            "task t has no source or not exist, please check the task name and status"
        );
        assert_eq!(
            failed(pb::TransferLeaderRequest::default(), Error::LeadershipLost.into()).old_leader,
            "m1"
        );
    }

    #[test]
    fn only_start_task_reports_a_failed_precheck_in_its_own_field() {
        let error = || ApiError::PrecheckFailed { report: "report".into() };
        let start = failed(pb::StartTaskRequest::default(), error());
        assert_eq!((start.msg.as_str(), start.check_result.as_str()), ("", "report"));
        assert_eq!(failed(pb::CheckTaskRequest::default(), error()).msg, "report");
    }

    #[test]
    fn a_failure_on_one_source_does_not_fail_the_request() {
        let result = Err(Error::SubtaskFailed { errors: "e".into() }.into());
        let sources = vec![SourceOutcome { source: "s".into(), worker: "w".into(), result }];
        let response =
            pb::OperateTaskResponse::default().success(PerSource { note: String::new(), sources });
        assert!(response.result && !response.sources[0].result);
        assert!(response.sources[0].msg.starts_with("[code=38045:"));
    }

    #[test]
    fn only_a_request_that_was_not_accepted_has_the_code_that_clients_retry() {
        let task = TaskName::parse("t").unwrap();
        for (error, kind, code) in [
            (ApiError::task_not_found("t"), ErrorKind::NotFound, Code::NotFound),
            (Rejection::TaskUnknown { task }.into(), ErrorKind::NotFound, Code::InvalidArgument),
            (Rejection::NotBootstrapped.into(), ErrorKind::Conflict, Code::InvalidArgument),
            (Error::ForwardedTwice.into(), ErrorKind::NotAccepted, Code::FailedPrecondition),
            (Error::LeadershipLost.into(), ErrorKind::OutcomeUnknown, Code::Unknown),
        ] {
            assert_eq!((error.kind(), Status::from(error).code()), (kind, code));
        }
    }
}
