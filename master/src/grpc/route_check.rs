//! Names a master that could run a command which has failed for lack of a network route, and
//! answers the leader's question whether this master is one (see `dm_state::master_routes`).
//!
//! The same service also lets the masters exchange which passwords were refused, so that their
//! logins do not lock an account.

use std::{any::Any, num::NonZeroU64};

use dm_access::{Denial, Identity, Role};
use dm_config::{db::DbConfig, secret};
use dm_model::error::Chain;
use dm_mysql::connector::{attempts, background, witness};
use dm_proto::{
    error_text,
    pb::{CheckRouteRequest, CheckRouteResponse, Credentials, route_check_server::RouteCheck},
};
use dm_state::master_routes::Login;
use tonic::{Request, Response, Status};

use super::ApiService;
use crate::{
    api::{ApiError, PerSource},
    authorization::Caller,
    context::Context,
    error::{Error, ErrorKind},
    leader::routes::{Prober, log_in},
    leader_state::credentials,
};

/// Runs the handler of any command. If it fails, as a whole or on a source, and the leader is cut
/// off from a database that it has tried, the error names another master.
pub(super) async fn advised<T: Any>(
    context: &Context,
    handler: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    let (mut result, unreached) = attempts::record(handler).await;
    if unreached.is_empty() {
        return result;
    }

    let errors = match &mut result {
        Ok(output) => errors_of_sources(output),
        Err(error) => vec![error],
    };
    Box::pin(advise(context, errors, &unreached)).await;

    result
}

/// The errors of single sources in a successful output. Only `PerSource` has any; the downcast lets
/// `advised` wrap handlers of every output type.
fn errors_of_sources(output: &mut dyn Any) -> Vec<&mut ApiError> {
    let sources = output.downcast_mut::<PerSource>().into_iter().flat_map(|all| &mut all.sources);
    sources.filter_map(|source| source.result.as_mut().err()).collect()
}

/// Rewrites `errors` to name another master, if one reaches a server in `unreached`.
async fn advise(context: &Context, mut errors: Vec<&mut ApiError>, unreached: &[DbConfig]) {
    errors.retain(|error| may_be_missing_route(error));
    if errors.is_empty() {
        return;
    }

    let Some(alternate_leader) = Prober::new(context).alternate_leader(unreached).await else {
        return;
    };
    for error in errors {
        let failure = if let ApiError::PrecheckFailed { report } = &*error {
            error_text::code(report)
                .and_then(|_| error_text::parse(report))
                .map_or_else(|| "the precheck has failed".to_owned(), |parsed| parsed.message)
        } else {
            Chain(&*error).to_string()
        };

        *error = alternate_leader.to_error(context, failure).into();
    }
}

fn may_be_missing_route(error: &ApiError) -> bool {
    if let ApiError::Coded(error) = error {
        error.kind() == ErrorKind::DependencyFailed
            && !matches!(**error, Error::LeaderCutOff { .. })
    } else {
        matches!(error, ApiError::PrecheckFailed { .. })
    }
}

#[tonic::async_trait]
impl RouteCheck for ApiService {
    async fn check_route(
        &self,
        request: Request<CheckRouteRequest>,
    ) -> Result<Response<CheckRouteResponse>, Status> {
        // The request chooses an address, so not even an admin may send it.
        require_master(&request)?;

        let mut db: DbConfig = serde_json::from_str(&request.get_ref().database)
            .map_err(|_| Status::invalid_argument("the database's description is malformed"))?;
        db.password.0 = secret::decrypt_or_plain(self.context.secret_key.as_ref(), &db.password.0);

        let login = background::run_if(request.get_ref().background, log_in(&db)).await;
        // As a witness, this master keeps a connection open and returns its id. The same id in two
        // answers proves that the server has stayed up between them.
        let connection = if request.get_ref().witness && login == Login::Succeeded {
            witness::connection(&db).await.map_or(0, NonZeroU64::get)
        } else {
            0
        };

        let login = serde_json::to_string(&login).expect("invariant: it is one word");
        Ok(Response::new(CheckRouteResponse {
            login,
            connection,
            refusals: background::export().into(),
        }))
    }

    async fn share_credentials(
        &self,
        request: Request<Credentials>,
    ) -> Result<Response<Credentials>, Status> {
        require_master(&request)?;

        background::import(&request.get_ref().refusals);
        Ok(Response::new(credentials::of_master(self.context.access.tls.as_ref())))
    }
}

fn require_master<T>(request: &Request<T>) -> Result<(), Error> {
    if matches!(Caller::of(request.extensions()).client.identity, Identity::Master(_)) {
        Ok(())
    } else {
        Err(Denial::NotMember { needed: Role::Master }.into())
    }
}
