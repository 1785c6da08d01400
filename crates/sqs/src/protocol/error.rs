//! The errors from which SDKs build their exceptions.

use pilgrimage_core::types::Code;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The variants have the names of SQS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    AccessDenied,
    BatchEntryIdsNotDistinct,
    BatchRequestTooLong,
    EmptyBatchRequest,
    IncompleteSignature,
    InternalFailure,
    InvalidAttributeName,
    InvalidAttributeValue,
    InvalidBatchEntryId,
    InvalidClientTokenId,
    InvalidMessageContents,
    InvalidParameterValue,
    MessageNotInflight,
    MissingAuthenticationToken,
    MissingParameter,
    OverLimit,
    QueueDoesNotExist,
    QueueNameExists,
    ReceiptHandleIsInvalid,
    RequestThrottled,
    RequestTimeout,
    ResourceNotFoundException,
    ServiceUnavailable,
    SignatureDoesNotMatch,
    TooManyEntriesInBatchRequest,
    UnsupportedOperation,
}

impl Kind {
    pub(crate) fn because(self, message: impl Into<String>) -> Error {
        let mut message = message.into();
        // It may quote the request.
        message.truncate(message.floor_char_boundary(1024));
        Error {
            kind: self,
            message,
        }
    }

    /// Its name in the JSON protocol.
    pub(crate) fn json_name(self) -> String {
        match self {
            Self::InvalidParameterValue => "InvalidParameterValueException".into(),
            Self::MissingParameter => "MissingRequiredParameterException".into(),
            _ => format!("{self:?}"),
        }
    }

    /// Its name in the query protocol, which SDKs still report as the error's code.
    pub(crate) fn query_code(self) -> String {
        match self {
            Self::QueueDoesNotExist => "AWS.SimpleQueueService.NonExistentQueue".into(),
            Self::QueueNameExists => "QueueAlreadyExists".into(),
            Self::BatchEntryIdsNotDistinct
            | Self::BatchRequestTooLong
            | Self::EmptyBatchRequest
            | Self::InvalidBatchEntryId
            | Self::MessageNotInflight
            | Self::TooManyEntriesInBatchRequest
            | Self::UnsupportedOperation => format!("AWS.SimpleQueueService.{self:?}"),
            _ => format!("{self:?}"),
        }
    }

    pub(crate) fn status(self) -> u16 {
        match self {
            Self::AccessDenied
            | Self::InvalidClientTokenId
            | Self::MissingAuthenticationToken
            | Self::SignatureDoesNotMatch => 403,
            Self::ResourceNotFoundException => 404,
            Self::InternalFailure => 500,
            Self::ServiceUnavailable => 503,
            _ => 400,
        }
    }

    pub(crate) fn is_sender_fault(self) -> bool {
        self.status() < 500
    }
}

/// Why a call or one entry of a batch failed.
#[derive(Debug, Clone)]
pub struct Error {
    pub(crate) kind: Kind,
    pub(crate) message: String,
}

impl Error {
    /// The equivalent of one of our own errors.
    pub fn from_code(code: Code, message: impl Into<String>) -> Self {
        let kind = match code {
            Code::TopicNotFound | Code::GroupNotFound => Kind::QueueDoesNotExist,
            Code::Forbidden | Code::HostNotAllowed | Code::OriginNotAllowed => Kind::AccessDenied,
            Code::Overloaded => Kind::RequestThrottled,
            Code::RequestTimeout => Kind::RequestTimeout,
            Code::LimitReached => Kind::OverLimit,
            Code::Internal => Kind::InternalFailure,
            _ if 500 <= code.status() => Kind::ServiceUnavailable,
            _ => Kind::InvalidParameterValue,
        };
        kind.because(message)
    }
}

pub(crate) fn invalid(message: impl Into<String>) -> Error {
    Kind::InvalidParameterValue.because(message)
}

pub(crate) fn missing(parameter: &str) -> Error {
    Kind::MissingParameter.because(format!("the request must contain {parameter}"))
}
