//! Why a request failed, and whether a retry can succeed.

use pilgrimage_kafka_wire::{ApiKey, ErrorCode};

use crate::Address;

/// Why a connection or a request failed.
#[derive(Debug, Clone, thiserror::Error)]
#[allow(missing_docs, reason = "the messages explain the fields")]
pub enum Error {
    /// No connection was made.
    #[error("cannot connect to the Kafka broker {broker}: {cause}")]
    Connect { broker: Address, cause: String },
    /// The connection was closed or broke.
    #[error("lost the connection to the Kafka broker {broker}: {cause}")]
    Lost { broker: Address, cause: String },
    /// The broker was silent for too long.
    #[error("the Kafka broker {broker} did not respond within {seconds} s")]
    Timeout { broker: Address, seconds: u64 },
    /// A certificate was refused, or only one side uses TLS.
    #[error("cannot connect to the Kafka broker {broker}: {cause}")]
    Tls { broker: Address, cause: String },
    /// The credentials or the mechanism were refused, or only one side uses SASL.
    #[error("cannot log in to the Kafka broker {broker}: {cause}")]
    Login {
        broker: Address,
        cause: String,
        code: Option<ErrorCode>,
    },
    /// There is no token for OAUTHBEARER. `origin` is the endpoint or the file.
    #[error("cannot get a token for Kafka from {origin}: {cause}")]
    Token {
        origin: String,
        cause: String,
        is_transient: bool,
    },
    /// The broker and this client have no version of an API in common.
    #[error("the Kafka broker {broker} supports no version of {api} that this client can use")]
    Unsupported { broker: Address, api: ApiKey },
    /// A message is malformed or too large.
    #[error("cannot communicate with the Kafka broker {broker}: {cause}")]
    Protocol { broker: Address, cause: String },
    /// The broker returned an error code.
    #[error("the Kafka broker {broker} refused to {action}: {}", describe(*code))]
    Refused {
        broker: Address,
        action: String,
        code: ErrorCode,
    },
    /// The metadata names no broker to send the request to.
    #[error("partition {partition} of the Kafka topic {topic} is unavailable: {}", describe(*code))]
    Unavailable {
        topic: String,
        partition: i32,
        code: ErrorCode,
    },
}

impl Error {
    /// Whether the same call can succeed later without a change of settings or rights.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Connect { .. } | Self::Lost { .. } | Self::Timeout { .. } => true,
            Self::Token { is_transient, .. } => *is_transient,
            _ => self.code().is_some_and(is_retryable),
        }
    }

    /// Kafka's error code, if there is one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } | Self::Unavailable { code, .. } => Some(*code),
            Self::Login { code, .. } => *code,
            Self::Unsupported { .. } => Some(ErrorCode::UNSUPPORTED_VERSION),
            _ => None,
        }
    }
}

impl Address {
    pub(crate) fn refused(&self, code: ErrorCode, action: impl ToString) -> Error {
        let (broker, action) = (self.clone(), action.to_string());
        Error::Refused {
            broker,
            action,
            code,
        }
    }

    /// Fails unless `code` is [`ErrorCode::NONE`].
    pub(crate) fn check(&self, code: ErrorCode, action: impl ToString) -> Result<(), Error> {
        match code {
            ErrorCode::NONE => Ok(()),
            _ => Err(self.refused(code, action)),
        }
    }

    pub(crate) fn lost(&self, cause: impl ToString) -> Error {
        let (broker, cause) = (self.clone(), cause.to_string());
        Error::Lost { broker, cause }
    }

    pub(crate) fn malformed(&self, cause: impl ToString) -> Error {
        let (broker, cause) = (self.clone(), cause.to_string());
        Error::Protocol { broker, cause }
    }

    pub(crate) fn tls_failed(&self, cause: impl ToString) -> Error {
        let (broker, cause) = (self.clone(), cause.to_string());
        Error::Tls { broker, cause }
    }

    pub(crate) fn login_failed(&self, code: Option<ErrorCode>, cause: impl ToString) -> Error {
        let (broker, cause) = (self.clone(), cause.to_string());
        Error::Login {
            broker,
            cause,
            code,
        }
    }
}

/// Whether Kafka's protocol guide marks the code as retriable.
pub fn is_retryable(code: ErrorCode) -> bool {
    const RETRYABLE: &[i16] = &[
        2, 3, 5, 6, 7, 9, 13, 14, 15, 16, 19, 20, 41, 51, 56, 70, 71, 72, 74, 75, 78, 80, 83, 84,
        88, 89, 100, 103, 106, 122, 123, 133,
    ];
    RETRYABLE.contains(&code.0)
}

/// Kafka's name of the code, or else its number.
pub fn describe(code: ErrorCode) -> String {
    match (code.name(), code.0) {
        (Some(name), _) => name.to_owned(),
        (None, 72) => "LISTENER_NOT_FOUND".to_owned(),
        (None, 103) => "INCONSISTENT_TOPIC_ID".to_owned(),
        (None, number) => format!("error code {number}"),
    }
}
