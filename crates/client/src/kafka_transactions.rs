//! The transactions of Kafka producers.

use reqwest::Method;

use super::{Client, ClientError};
use pilgrimage_api::v1::{AbortKafkaTransaction, KafkaTransactionList};

impl Client {
    /// The Kafka transactions that may be holding readers back.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn kafka_transactions(&self) -> Result<KafkaTransactionList, ClientError> {
        self.request(Method::GET, "/v1/kafka/transactions")
            .json()
            .await
    }

    /// Aborts the open transaction of a transactional id, and fences its producer.
    ///
    /// # Errors
    /// `not_found` if none is open, `conflict` if it is committed; any [`ClientError`].
    pub async fn abort_kafka_transaction(&self, id: &str) -> Result<(), ClientError> {
        let body = AbortKafkaTransaction { id: id.into() };
        let call = self.request(Method::POST, "/v1/kafka/transactions/abort");
        call.with(|request| request.json(&body))
            .answer()
            .await
            .map(drop)
    }
}
