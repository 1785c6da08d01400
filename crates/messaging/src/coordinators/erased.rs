//! Requests to coordinators without their types, so that the code that carries them is compiled once.

use std::any::Any;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::CoordinatorRequest;
use super::error::Denial;
use crate::objects::{Creator, Growth, creator};
use pilgrimage_cluster::{Body, WireError, body_of, decode};
use pilgrimage_node::coordinator::{Context, Lost};
use pilgrimage_node::node::rpc::{AskError, NotLeader, PartitionKey, PeerError, decode_response};

/// The [`CoordinatorRequest::Response`] of a request.
pub(super) struct AnyResponse(Box<dyn Any + Send>);

impl AnyResponse {
    /// Fails only for another type than the one that the request has returned.
    pub(super) fn downcast<T: 'static>(self) -> Result<T, Denial> {
        match self.0.downcast() {
            Ok(response) => Ok(*response),
            Err(_) => Err(Lost::Unknown("the response has the wrong type".into()).into()),
        }
    }
}

/// What a node returns for a request to one of its coordinators.
pub(super) type Outcome<T = AnyResponse, E = Denial> = Result<Result<T, E>, NotLeader>;

pub(super) type SentDenial = PeerError<Denial>;

/// A request on its way to the node that leads the coordinator's partition.
#[derive(Serialize, Deserialize)]
struct ToCoordinator<Q> {
    key: PartitionKey,
    question: Q,
    /// Who is charged for what the request creates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    creator: Creator,
}

/// A request from another node.
pub struct Received {
    pub(super) key: PartitionKey,
    pub(super) creator: Creator,
    pub(super) request: Box<dyn AnyRequest>,
}

impl Received {
    pub fn decode<Q: CoordinatorRequest>(frame: Bytes) -> Result<Self, WireError> {
        let (
            ToCoordinator::<Q> {
                key,
                question,
                creator,
            },
            _,
        ) = decode(frame)?;
        let request = Box::new(question);
        Ok(Self {
            key,
            creator,
            request,
        })
    }
}

/// A [`CoordinatorRequest`] of any type.
pub(super) trait AnyRequest: Send + Sync {
    fn path(&self) -> &'static str;
    fn is_confirmed(&self) -> bool;
    fn may_grow(&self) -> bool;
    fn growth_at(&self, context: &mut Context<'_>) -> Option<Growth>;
    fn duplicate(&self) -> Box<dyn AnyRequest>;
    fn run(self: Box<Self>, context: &mut Context<'_>) -> Result<AnyResponse, Denial>;
    fn encode(&self, key: PartitionKey) -> Result<Body, WireError>;
    fn encode_outcome(&self, outcome: Outcome) -> Result<Body, WireError>;
    fn decode_outcome(&self, frame: Bytes) -> Result<Outcome, AskError>;
}

impl<Q: CoordinatorRequest> AnyRequest for Q {
    fn path(&self) -> &'static str {
        Q::PATH
    }

    fn is_confirmed(&self) -> bool {
        Q::CONFIRMED
    }

    fn may_grow(&self) -> bool {
        Q::GROWTH.is_some()
    }

    fn growth_at(&self, context: &mut Context<'_>) -> Option<Growth> {
        Q::GROWTH?(self, context)
    }

    fn duplicate(&self) -> Box<dyn AnyRequest> {
        Box::new(self.clone())
    }

    fn run(self: Box<Self>, context: &mut Context<'_>) -> Result<AnyResponse, Denial> {
        Ok(AnyResponse(Box::new(self.apply(context)?)))
    }

    fn encode(&self, key: PartitionKey) -> Result<Body, WireError> {
        let (question, creator) = (self, self.may_grow().then(creator).flatten());
        body_of(
            &ToCoordinator {
                key,
                question,
                creator,
            },
            &[],
        )
    }

    fn encode_outcome(&self, outcome: Outcome) -> Result<Body, WireError> {
        let typed: Outcome<Q::Response> = outcome.map(|response| response?.downcast());
        let sent = typed.map(|response| response.map_err(SentDenial::Typed));
        body_of(&sent, &[])
    }

    fn decode_outcome(&self, frame: Bytes) -> Result<Outcome, AskError> {
        let (typed, _) = decode_response::<Outcome<Q::Response, SentDenial>>(frame)?;
        Ok(typed.map(|response| {
            Ok(AnyResponse(Box::new(
                response.map_err(SentDenial::into_error)?,
            )))
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_envelope_of_a_request_keeps_the_bytes_of_level_10() {
        let key = r#"{"topic":"00000000-0000-4000-8000-000000000001","partition":2}"#;
        for creator in ["", r#","creator":"ada""#] {
            let json = format!(r#"{{"key":{key},"question":3{creator}}}"#);
            let decoded: ToCoordinator<u8> = serde_json::from_str(&json).unwrap();
            assert_eq!(serde_json::to_string(&decoded).unwrap(), json);
        }
    }
}
