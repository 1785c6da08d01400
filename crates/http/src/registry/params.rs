//! The registry's parameters, for the OpenAPI document. Handlers read them more leniently, through `Call`.
#![expect(dead_code, reason = "the fields only describe parameters")]

use utoipa::IntoParams;

#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct Subject {
    /// A subject; `:.context:name` in a context.
    subject: String,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct VersionNumber {
    /// A version number, `latest` or -1.
    version: String,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct InContext {
    /// Chooses the context of the id: that of this subject.
    subject: Option<String>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct Page {
    /// How many entries to skip.
    offset: Option<i32>,
    /// The most entries to return; -1, the default, for all.
    limit: Option<i32>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query, rename_all = "camelCase")]
pub(super) struct Prefix {
    /// Only subjects that start with this. The context `:*:` stands for all contexts.
    subject_prefix: Option<String>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct Deleted {
    /// Includes soft-deleted versions.
    deleted: Option<bool>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct Permanent {
    /// Removes what is soft-deleted for good.
    permanent: Option<bool>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct Normalize {
    /// Orders the schema's attributes and references first.
    normalize: Option<bool>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct Format {
    /// `serialized` returns a Protobuf schema as a `FileDescriptorProto` in base64. `resolved` returns an Avro
    /// schema with the types of its references written out.
    format: Option<String>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct Verbose {
    /// Returns messages in full, with the field that breaks the rule.
    verbose: Option<bool>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct Force {
    /// Allows import mode although there are schemas.
    force: Option<bool>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query, rename_all = "camelCase")]
pub(super) struct DefaultToGlobal {
    /// Returns what the subject inherits if it has no setting of its own.
    default_to_global: Option<bool>,
}
