//! Authenticates a request, admits it, runs it and audits it.

use std::net::SocketAddr;

use bytes::Bytes;
use http::request::Parts;
use tokio_util::sync::CancellationToken;

use crate::calls::{Call, RecentReceives};
use crate::protocol::error::{Error, Kind, Result};
use crate::protocol::names::Endpoint;
use crate::protocol::requests::{Action, Request};
use crate::signature::{Signature, header, host};
use pilgrimage_broker::budget::{Connection, Holder, Share};
use pilgrimage_broker::gate::{Ending, Gate, Metering, Need};
use pilgrimage_broker::{Admission, AuthError, Authenticated, Logins, SqsFeatures};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::Code;

/// The header that names the call.
pub const TARGET: &str = "x-amz-target";

/// The result of a call.
#[derive(Debug)]
pub struct Reply {
    /// The response's body.
    pub json: Vec<u8>,
    /// The memory of the records that were read for it.
    pub memory: Share,
}

/// Where a request comes from.
#[derive(Debug, Clone, Copy)]
pub struct Client<'a> {
    /// Its address.
    pub address: SocketAddr,
    /// Whether its connection has TLS.
    pub is_tls: bool,
    /// Its connection, which a call claims for its user.
    pub connection: &'a Connection,
}

impl Client<'_> {
    fn claim(self, user: Option<&str>) -> Result<Holder> {
        let claimed = self.connection.claim(user);
        claimed.map_err(|error| Error::from_code(Code::NotReady, error.to_string()))
    }
}

/// One node's SQS service.
pub struct Sqs {
    admission: Admission<SqsFeatures>,
    pub(crate) stop: CancellationToken,
    pub(crate) recent: RecentReceives,
}

impl Sqs {
    /// Long polls end at `stop`.
    pub fn new(admission: Admission<SqsFeatures>, stop: CancellationToken) -> Self {
        Self {
            admission,
            stop,
            recent: RecentReceives::default(),
        }
    }

    /// Serves one request. Its `body` is read only for a known key.
    pub async fn serve(
        &self,
        head: &Parts,
        client: Client<'_>,
        body: impl Future<Output = Result<(Bytes, Share)>>,
    ) -> Result<Reply> {
        let (signature, target) = (
            Signature::of(head),
            header(head, TARGET).unwrap_or_default(),
        );
        let name = target.strip_prefix("AmazonSQS.").unwrap_or(target);
        let endpoint = Endpoint {
            is_https: client.is_tls || header(head, "x-forwarded-proto") == Some("https"),
            host: host(head),
            region: signature.as_ref().map_or("us-east-1", |it| it.region),
        };
        let parse = |body: &[u8]| {
            Request::parse(name, body).map(|it| it.traced(header(head, "x-amzn-trace-id")))
        };
        if !self.admission.requires_auth() {
            client.claim(None)?;
            let (request, _memory) = body.await.map(|(body, memory)| (parse(&body), memory))?;
            let features = self.admission.admit_anonymous()?;
            return Call {
                sqs: self,
                features,
                user: None,
                endpoint,
            }
            .run(request?)
            .await;
        }
        let logins = self.admission.logins(client.address);
        let (mut user, (body, _memory)) = authenticate(logins, signature?, body)
            .await
            .inspect_err(|error| {
                if error.kind.status() == 403 {
                    logins.audit_rejection(
                        None,
                        format!("SQS {name:.64}"),
                        &AuthError::unauthenticated(&error.message),
                    );
                }
            })?;
        let holder = client.claim(Some(user.name()))?;
        user.remember_grants();
        let (request, bytes) = (parse(&body), body.len());
        drop(body);
        holder
            .scope(self.serve_user(&user, endpoint, name, request, bytes))
            .await
    }

    /// A malformed request counts against the quota too.
    async fn serve_user(
        &self,
        user: &Authenticated,
        endpoint: Endpoint<'_>,
        name: &str,
        request: Result<Request>,
        bytes: usize,
    ) -> Result<Reply> {
        let (operation, resource, metering) = need(request.as_ref().ok());
        let mut gate = Gate::new(user, || {
            format!(
                "SQS {name:.64} on {}",
                resource.as_ref().unwrap_or(&Resource::Cluster)
            )
        });
        let result = async {
            let need = Need {
                operation,
                resource: resource.as_ref(),
                is_read_only: false,
                metering,
            };
            let features = self.admission.admit(&mut gate, need).await?;
            user.count_received(bytes as u64);
            let reply = Call {
                sqs: self,
                features,
                user: Some(user),
                endpoint,
            }
            .run(request?)
            .await?;
            user.count_bytes(reply.json.len() as u64);
            Ok::<_, Error>(reply)
        }
        .await;
        let error = result.as_ref().err();
        if let (Operation::Read, Some(Resource::Group(queue))) = (operation, &resource)
            && error.is_some_and(|it| it.kind == Kind::RequestThrottled)
        {
            self.admission.note_refused_worker(queue);
        }
        let ending = match error.map(|it| it.kind.status()) {
            None => Ending::Success,
            Some(403) => Ending::Denied,
            Some(500..) => Ending::Unknown,
            Some(_) => Ending::Failure,
        };
        gate.finish(ending, || error.map(|it| it.message.clone()));
        result
    }
}

async fn authenticate(
    logins: Logins<'_>,
    signature: Signature<'_>,
    body: impl Future<Output = Result<(Bytes, Share)>>,
) -> Result<(Authenticated, (Bytes, Share))> {
    let key = logins.access_key(signature.key_id).await?;
    signature.check_age(key.now())?;
    let body = Holder::user(key.user_name()).scope(body).await?;
    let user = key
        .verify(|secret: &str| signature.check(secret, &body.0))
        .await?;
    Ok((user, body))
}

/// The first right that a request needs. Its call checks those that depend on the queue's settings.
fn need(request: Option<&Request>) -> (Operation, Option<Resource>, Metering) {
    let Some(Request::On(name, action)) = request else {
        return (Operation::Describe, None, Metering::Enforced);
    };
    let (topic, queue) = (
        Resource::Topic(name.topic.clone()),
        Resource::Group(name.queue.clone()),
    );
    let (operation, resource) = match action {
        // Producers call these, and have no rights on queues.
        Action::GetUrl | Action::GetAttributes(_) => (Operation::Describe, topic),
        Action::Send(_) => (Operation::Write, topic),
        Action::Receive(_) => (Operation::Read, queue),
        Action::DeleteMessages(_) | Action::ChangeVisibility(_) => {
            return (Operation::Read, Some(queue), Metering::Lenient);
        }
        Action::ListTags | Action::ListSources(_) | Action::ListMoves(_) => {
            (Operation::Describe, queue)
        }
        Action::StartMove(_) | Action::CancelMove(_) => (Operation::Alter, queue),
        Action::Create(..) => (Operation::Create, queue),
        Action::Purge | Action::SetAttributes(_) | Action::Tag(_) | Action::Untag(_) => {
            (Operation::Alter, queue)
        }
        Action::Delete => (Operation::Delete, queue),
    };
    (operation, Some(resource), Metering::Enforced)
}
