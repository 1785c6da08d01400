//! Carries a change out only if it gives up no more than its dry run has announced.

use serde::Deserialize;
use utoipa::IntoParams;

use super::{Step, Trial};
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::error::ApiError;
use pilgrimage_api::v1::Loss;
use pilgrimage_core::types::Code;

/// The option of a change that can lose data.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct PreviewParams {
    /// The `preview` of a dry run. The request gets 409 if it would now give up more.
    pub(crate) if_preview: Option<String>,
}

/// The options of changing a queue or a subscription.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ChangeParams {
    /// Remove topics that have unfinished messages, and conditions of a subscription's filter.
    #[serde(default)]
    pub(crate) force: bool,
    /// The `preview` of a dry run. The request gets 409 if it would now give up more.
    pub(crate) if_preview: Option<String>,
}

impl Step<'_> {
    /// Repeats the dry run if the request has a preview, and refuses any loss beyond that.
    pub(crate) async fn check_preview(
        self,
        app: &AdmittedApp,
        caller: &Caller,
        preview: Option<String>,
    ) -> Result<(), ApiError> {
        let Some(preview) = preview else {
            return Ok(());
        };
        let mut trial = Trial::new(app, caller).await;
        Box::pin(trial.run_last(self)).await??;
        let detail = match Loss::first_beyond(&trial.result.losses, &preview) {
            Some(loss) => {
                format!("the preview no longer holds, so nothing was done: the change now {loss}")
            }
            None if preview.ends_with(&trial.revision) => return Ok(()),
            None => "the preview no longer holds, so this request has done nothing: an earlier attempt, or another \
                     change, has been carried out since"
                .to_owned(),
        };
        Err(ApiError::new(Code::Conflict, detail))
    }
}
