//! Invokes deployments that are AWS Lambda functions.
//!
//! A request of the service protocol travels inside an event of API Gateway's format, which Restate's SDKs expect.
//!
//! | file | duty |
//! |---|---|
//! | `arn` | the ARNs of functions and roles |
//! | `client` | the signed request to Lambda, and its errors |
//! | `credentials` | the node's credentials and those of assumed roles |
//! | `payload` | the event, the function's result, and their compression |

mod arn;
mod client;
mod credentials;
mod payload;

use std::pin::Pin;
use std::sync::Arc;

use abide_remote::function::{FunctionInvoker, FunctionRequest, FunctionTarget, InvokeError};
use bytes::Bytes;
use http::Response;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;
use tokio::task::{JoinError, JoinSet, spawn_blocking};

use crate::arn::FunctionArn;
use crate::client::LambdaClient;

/// Maximum length of a foreign text in an error, in characters.
const QUOTED_CHARS_MAX: usize = 1_000;

/// The node's settings for all functions.
#[derive(Clone, Debug)]
pub struct LambdaSettings {
    /// The ARNs of the roles that deployments may use. A final `*` matches any rest.
    pub roles: Vec<String>,
    /// Sent when a role is assumed, unless it is empty.
    pub external_id: String,
}

/// Invokes functions. It reads the AWS environment at the first invocation.
pub struct LambdaInvoker {
    shared: Arc<SharedState>,
    /// Runs the requests and their connections, so that a blocked handler thread stops none of them.
    runtime: Handle,
}

struct SharedState {
    settings: LambdaSettings,
    client: OnceCell<LambdaClient>,
}

impl LambdaInvoker {
    #[must_use]
    pub fn new(settings: LambdaSettings, runtime: Handle) -> Self {
        Self { shared: Arc::new(SharedState { settings, client: OnceCell::new() }), runtime }
    }

    fn validate(&self, target: &FunctionTarget) -> Result<FunctionArn, InvokeError> {
        if let Some(role) = &target.role {
            arn::check_role(role, &self.shared.settings.roles)?;
        }
        FunctionArn::parse(&target.arn)
    }
}

impl FunctionInvoker for LambdaInvoker {
    fn check(&self, target: &FunctionTarget) -> Result<(), InvokeError> {
        self.validate(target).map(drop)
    }

    fn invoke<'a>(
        &'a self,
        target: &'a FunctionTarget,
        request: FunctionRequest,
    ) -> Pin<Box<dyn Future<Output = Result<Response<Bytes>, InvokeError>> + Send + 'a>> {
        Box::pin(async move {
            let arn = self.validate(target)?;
            // Dropping the set ends the request.
            let mut task = JoinSet::new();
            task.spawn_on(Arc::clone(&self.shared).invoke(arn, target.clone(), request), &self.runtime);
            task.join_next().await.expect("the set has a task").map_err(stopped)?
        })
    }
}

impl SharedState {
    async fn invoke(
        self: Arc<Self>,
        arn: FunctionArn,
        target: FunctionTarget,
        request: FunctionRequest,
    ) -> Result<Response<Bytes>, InvokeError> {
        let FunctionTarget { role, compresses, .. } = target;
        let event = spawn_blocking(move || payload::encode(&request, compresses)).await.map_err(stopped)??;
        let connect = || Box::pin(LambdaClient::from_environment(&arn.region, &self.settings.external_id));
        let client = self.client.get_or_try_init(connect).await?;
        let result = client.invoke(&arn, role.as_deref(), event).await?;
        spawn_blocking(move || payload::decode(&result)).await.map_err(stopped)?
    }
}

fn stopped(_: JoinError) -> InvokeError {
    InvokeError::Failed("the node stopped the request to Lambda".to_owned())
}

/// Returns the start of a foreign text. In an error of AWS, the later lines can repeat a session token.
fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or_default().chars().take(QUOTED_CHARS_MAX).collect()
}
