//! The console routes: brokers by id, messages as plain text.

use std::time::Duration;

use reqwest::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{ANSWER_BYTES_MAX, Call, Client, ClientError, collect, error, parse};
use pilgrimage_api::v1::{
    BrokerRef, ConsumeMessage, HEADER_RECEIPT, RECEIPT_WANTED, SendMessage, StartBroker,
};

/// What `/consume` answers in place of a message when there is none.
pub const NO_MESSAGES: &str = "No messages available";
/// The longest `shutdown_timeout` of a node.
const STOP_WAIT: Duration = Duration::from_secs(3_600);

/// Returned by [`Client::receive_message`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReceivedMessage {
    /// The message, or [`NO_MESSAGES`].
    pub text: String,
    /// For [`Client::confirm_message`]. None if there is nothing to confirm: no message was there, or a node before
    /// 0.9.0 has already moved the position.
    pub receipt: Option<String>,
}

impl Client {
    /// Starts another broker in the node's process. Answers the node's words.
    ///
    /// # Errors
    /// [`ClientError::Console`] with the node's reason; any [`ClientError`].
    pub async fn start_broker(&self, broker: &StartBroker) -> Result<String, ClientError> {
        self.console("/start", broker, Duration::ZERO).await
    }

    /// Stops a broker; its data stays. With an object store, this waits for its final upload.
    ///
    /// # Errors
    /// [`ClientError::Console`] when no such broker runs there, or the upload failed; any [`ClientError`].
    pub async fn stop_broker(&self, id: &str) -> Result<String, ClientError> {
        self.console("/stop", &BrokerRef { id: id.to_owned() }, STOP_WAIT)
            .await
    }

    /// Sends a message through a broker, once however often it has to be asked.
    ///
    /// # Errors
    /// [`ClientError::Console`] when no such broker runs there; any [`ClientError`].
    pub async fn send_message(&self, message: &SendMessage) -> Result<String, ClientError> {
        let call = self.request(Method::POST, "/send");
        let key = uuid::Uuid::new_v4().to_string();
        console("/send", call.under(Some(key)), message).await
    }

    /// The next message by a durable position, or [`NO_MESSAGES`]. It is delivered at most once, unlike that of
    /// [`receive_message`](Self::receive_message).
    ///
    /// # Errors
    /// [`ClientError::Console`] when no such broker runs there; any [`ClientError`].
    pub async fn consume_message(&self, from: &ConsumeMessage) -> Result<String, ClientError> {
        let wait = Duration::from_millis(from.timeout_ms.unwrap_or(0));
        self.console("/consume", from, wait).await
    }

    /// The next message by a durable position, which moves only with [`confirm_message`](Self::confirm_message).
    ///
    /// # Errors
    /// [`ClientError::Console`] when no such broker runs there; any [`ClientError`].
    pub async fn receive_message(
        &self,
        from: &ConsumeMessage,
    ) -> Result<ReceivedMessage, ClientError> {
        let wait = Duration::from_millis(from.timeout_ms.unwrap_or(0));
        let call = self.request(Method::POST, "/consume").waiting(wait);
        let call = call.with(|request| request.header(HEADER_RECEIPT, RECEIPT_WANTED).json(from));
        let (what, timeout) = (call.what.clone(), call.timeout);
        let response = call.send().await;
        let response = response.map_err(|error| in_words("/consume", error))?;
        let receipt = response.headers().get(HEADER_RECEIPT);
        let receipt = receipt.and_then(|it| it.to_str().ok()).map(str::to_owned);
        let body = collect(response, ANSWER_BYTES_MAX, &what, self.url(), timeout).await?;
        let text = parse(&what, 200, &body)?;
        Ok(ReceivedMessage { text, receipt })
    }

    /// Moves the position past the message that came with `receipt`. A repetition has no effect.
    ///
    /// # Errors
    /// [`ClientError::Console`] when the receipt is not for this topic; any [`ClientError`].
    pub async fn confirm_message(
        &self,
        from: &ConsumeMessage,
        receipt: &str,
    ) -> Result<(), ClientError> {
        let call = self.request(Method::POST, "/consume").repeatable(true);
        let call = call.with(|request| request.header(HEADER_RECEIPT, receipt));
        console::<String>("/consume", call, from).await.map(drop)
    }

    /// Whether a broker is up and can write.
    ///
    /// # Errors
    /// [`ClientError::Console`] when no such broker runs there; any [`ClientError`].
    pub async fn broker_status(&self, id: &str) -> Result<bool, ClientError> {
        self.console("/status", &BrokerRef { id: id.to_owned() }, Duration::ZERO)
            .await
    }

    async fn console<T: DeserializeOwned>(
        &self,
        route: &'static str,
        body: &impl Serialize,
        wait: Duration,
    ) -> Result<T, ClientError> {
        let call = self.request(Method::POST, route).waiting(wait);
        console(route, call, body).await
    }
}

async fn console<T: DeserializeOwned>(
    route: &'static str,
    call: Call<'_>,
    body: &impl Serialize,
) -> Result<T, ClientError> {
    let response = call.with(|request| request.json(body)).json().await;
    response.map_err(|error| in_words(route, error))
}

/// These routes say why in a JSON string, not in a problem document.
fn in_words(route: &'static str, failure: ClientError) -> ClientError {
    match failure {
        ClientError::Unexpected { status, what, body }
            if !error::passes(status) && status != 500 =>
        {
            match serde_json::from_str(&body) {
                Ok(reason) => ClientError::Console { route, reason },
                Err(_) if (400..500).contains(&status) => ClientError::Console {
                    route,
                    reason: body,
                },
                Err(_) => ClientError::Unexpected { what, status, body },
            }
        }
        other => other,
    }
}
