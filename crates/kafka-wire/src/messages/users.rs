//! DescribeClientQuotas, AlterClientQuotas and DescribeUserScramCredentials.

use crate::declare::messages;
use crate::{ErrorCode, Float};

messages! {
    /// Asks for the quotas of the entities that match all components.
    DescribeClientQuotasRequest {
        components: Vec<DescribeClientQuotasRequestComponent>,
        /// Whether an entity may have only the types that the components name.
        strict: bool,
    }
    /// A condition on one type of an entity.
    DescribeClientQuotasRequestComponent {
        entity_type: String,
        /// 0 for the name, 1 for the default entity, 2 for any name.
        match_type: i8,
        name: Option<String>,
    }
    /// The matching entities.
    DescribeClientQuotasResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode,
        error_message: Option<String>,
        entries: Option<Vec<DescribeClientQuotasResponseEntry>>,
    }
    /// The quotas of one entity.
    DescribeClientQuotasResponseEntry {
        entity: Vec<QuotaEntity>,
        values: Vec<DescribeClientQuotasResponseValue>,
    }
    /// One part of an entity, such as its user.
    QuotaEntity {
        entity_type: String,
        /// `None` means the default for all of this type.
        entity_name: Option<String>,
    }
    /// One quota.
    DescribeClientQuotasResponseValue {
        key: String,
        value: Float,
    }

    /// Sets and removes quotas.
    AlterClientQuotasRequest {
        entries: Vec<AlterClientQuotasRequestEntry>,
        validate_only: bool,
    }
    /// The changes for one entity.
    AlterClientQuotasRequestEntry {
        entity: Vec<QuotaEntity>,
        ops: Vec<AlterClientQuotasRequestOp>,
    }
    /// The change of one quota.
    AlterClientQuotasRequestOp {
        key: String,
        value: Float,
        remove: bool,
    }
    /// The outcome for each entity.
    AlterClientQuotasResponse {
        throttle_time_ms: i32,
        entries: Vec<AlterClientQuotasResponseEntry>,
    }
    /// The outcome for one entity.
    AlterClientQuotasResponseEntry {
        error_code: ErrorCode,
        error_message: Option<String>,
        entity: Vec<QuotaEntity>,
    }

    /// Asks which users have SCRAM passwords.
    DescribeUserScramCredentialsRequest {
        /// `None` means all users.
        users: Option<Vec<DescribeUserScramCredentialsRequestUser>>,
    }
    /// One user.
    DescribeUserScramCredentialsRequestUser {
        name: String,
    }
    /// The outcome for each user.
    DescribeUserScramCredentialsResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode,
        error_message: Option<String>,
        results: Vec<DescribeUserScramCredentialsResponseResult>,
    }
    /// The passwords of one user.
    DescribeUserScramCredentialsResponseResult {
        user: String,
        error_code: ErrorCode,
        error_message: Option<String>,
        credential_infos: Vec<DescribeUserScramCredentialsResponseInfo>,
    }
    /// How one password is hashed.
    DescribeUserScramCredentialsResponseInfo {
        mechanism: i8,
        iterations: i32,
    }
}
