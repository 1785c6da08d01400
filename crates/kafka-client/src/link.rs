//! A connection that is opened on demand.

use pilgrimage_kafka_wire::{ApiKey, RequestBody};

use crate::{Address, Connection, Error, Settings};

#[derive(Debug)]
pub(crate) struct Link {
    settings: Settings,
    pub(crate) address: Address,
    /// Taken during a call, and put back only if that succeeds.
    connection: Option<Connection>,
}

impl Link {
    pub(crate) fn new(settings: &Settings, address: &Address) -> Self {
        Self {
            settings: settings.clone(),
            address: address.clone(),
            connection: None,
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.connection.is_some()
    }

    /// The version in which the API is called, which must be at least `least`.
    pub(crate) async fn version(&mut self, api: ApiKey, least: i16) -> Result<i16, Error> {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::open(&self.settings, &self.address).await?,
        };
        match self.connection.insert(connection).version(api)? {
            version if least <= version => Ok(version),
            _ => Err(Error::Unsupported {
                broker: self.address.clone(),
                api,
            }),
        }
    }

    pub(crate) async fn call<R: RequestBody>(&mut self, request: &R) -> Result<R::Response, Error> {
        let response = self.call_all(std::slice::from_ref(request)).await?.pop();
        response.ok_or_else(|| self.address.malformed("a response is missing"))
    }

    /// The requests must be safe to repeat.
    pub(crate) async fn call_all<R: RequestBody>(
        &mut self,
        requests: &[R],
    ) -> Result<Vec<R::Response>, Error> {
        loop {
            let (mut connection, was_idle) = match self.connection.take() {
                Some(connection) => (connection, true),
                None => (
                    Connection::open(&self.settings, &self.address).await?,
                    false,
                ),
            };
            match connection.call_all(i16::MAX, requests).await {
                Ok(responses) => {
                    self.connection = Some(connection);
                    return Ok(responses);
                }
                // Brokers close idle connections.
                Err(Error::Lost { .. }) if was_idle => {}
                Err(error) => return Err(error),
            }
        }
    }
}
