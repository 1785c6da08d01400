//! A socket that carries Kafka's frames, with or without TLS.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use pilgrimage_kafka_wire::{
    RequestBody, ResponseBody, decode_response, encode_request, frame_len,
};
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, ClientConfig};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::{Address, Error};

/// Longest time in which no byte arrives.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Kafka accepts requests of up to 100 MiB by default, so one batch can be nearly that large.
const MAX_RESPONSE_BYTES: usize = 101 << 20;

trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for T {}

pub(crate) struct Transport {
    stream: Box<dyn Stream>,
    pub(crate) address: Address,
    client_id: String,
    /// The correlation ids of the last request and the last response.
    sent: i32,
    received: i32,
}

impl Transport {
    pub(crate) async fn open(
        address: &Address,
        tls: Option<&Arc<ClientConfig>>,
        client_id: &str,
    ) -> Result<Self, Error> {
        let unreachable = |cause: io::Error| Error::Connect {
            broker: address.clone(),
            cause: cause.to_string(),
        };
        let socket = TcpStream::connect((address.host.as_str(), address.port))
            .await
            .map_err(unreachable)?;
        socket.set_nodelay(true).map_err(unreachable)?;
        let stream: Box<dyn Stream> = match tls {
            None => Box::new(socket),
            Some(config) => {
                let name = ServerName::try_from(address.host.clone())
                    .map_err(|cause| address.tls_failed(cause))?;
                let handshake = TlsConnector::from(config.clone()).connect(name, socket);
                Box::new(handshake.await.map_err(|cause| classify(address, &cause))?)
            }
        };
        Ok(Self {
            stream,
            address: address.clone(),
            client_id: client_id.into(),
            sent: 0,
            received: 0,
        })
    }

    pub(crate) async fn call<R: RequestBody>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, Error> {
        let frame = self.encode(version, request)?;
        self.write(&frame).await?;
        self.receive(version).await
    }

    /// The frame of the next request, which must then be written.
    pub(crate) fn encode<R: RequestBody>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<Bytes, Error> {
        self.sent = self.sent.wrapping_add(1);
        let frame = encode_request(version, self.sent, Some(&self.client_id), request);
        Ok(frame
            .map_err(|cause| self.address.malformed(cause))?
            .into_bytes())
    }

    pub(crate) async fn write(&mut self, frames: &[u8]) -> Result<(), Error> {
        bounded(&self.address, self.stream.write_all(frames)).await?;
        bounded(&self.address, self.stream.flush()).await
    }

    pub(crate) async fn receive<R: ResponseBody>(&mut self, version: i16) -> Result<R, Error> {
        let frame = self.read_frame().await?;
        let (id, response) =
            decode_response(version, frame).map_err(|cause| self.address.malformed(cause))?;
        self.received = self.received.wrapping_add(1);
        match id == self.received {
            true => Ok(response),
            false => Err(self
                .address
                .malformed("its response belongs to another request")),
        }
    }

    async fn read_frame(&mut self) -> Result<Bytes, Error> {
        let Self {
            stream, address, ..
        } = self;
        let mut prefix = [0; 4];
        bounded(address, stream.read_exact(&mut prefix)).await?;
        let length = frame_len(prefix, MAX_RESPONSE_BYTES).map_err(|cause| match &prefix {
            // An alert or a handshake record.
            [0x15 | 0x16, 0x03, ..] => address
                .tls_failed("this port requires TLS; set security.protocol to SSL or SASL_SSL"),
            b"HTTP" => address.malformed("this port serves HTTP, not Kafka's protocol"),
            _ => address.malformed(format!("{cause}; check that this is a port of Kafka")),
        })?;
        let mut frame = Vec::with_capacity(length).limit(length);
        while frame.has_remaining_mut() {
            if bounded(address, stream.read_buf(&mut frame)).await? == 0 {
                return Err(address.lost("the broker closed it during a response"));
            }
        }
        Ok(frame.into_inner().into())
    }
}

async fn bounded<T>(
    address: &Address,
    io: impl Future<Output = io::Result<T>>,
) -> Result<T, Error> {
    within(READ_TIMEOUT, address, io)
        .await?
        .map_err(|cause| classify(address, &cause))
}

pub(crate) async fn within<T>(
    timeout: Duration,
    address: &Address,
    work: impl Future<Output = T>,
) -> Result<T, Error> {
    let timed_out = |_| Error::Timeout {
        broker: address.clone(),
        seconds: timeout.as_secs(),
    };
    tokio::time::timeout(timeout, work).await.map_err(timed_out)
}

/// Separates failures of TLS that come from the settings from those that a retry can overcome.
fn classify(address: &Address, cause: &io::Error) -> Error {
    use AlertDescription as Alert;
    use rustls::Error::{AlertReceived, InvalidCertificate, PeerIncompatible};
    let problem = match cause.get_ref().and_then(|it| it.downcast_ref()) {
        Some(InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        )) => format!(
            "its certificate is not valid for the name {}; use a name that the certificate has, \
             or skip this check with an empty ssl.endpoint.identification.algorithm",
            address.host
        ),
        Some(InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "its certificate is not trusted; set ssl.truststore.location or ssl.ca.location to a file with its CA".into()
        }
        Some(InvalidCertificate(cause)) => refused_certificate(cause),
        Some(AlertReceived(
            alert @ (Alert::BadCertificate
            | Alert::CertificateRequired
            | Alert::CertificateUnknown
            | Alert::CertificateExpired
            | Alert::CertificateRevoked
            | Alert::UnsupportedCertificate
            | Alert::UnknownCA
            | Alert::AccessDenied),
        )) => format!("it requires a client certificate that it trusts ({alert:?}); check ssl.keystore.location or ssl.certificate.location"),
        Some(cause @ (AlertReceived(Alert::HandshakeFailure | Alert::ProtocolVersion | Alert::InsufficientSecurity) | PeerIncompatible(_))) => format!(
            "the TLS handshake failed ({cause}); the broker needs TLS 1.3, or TLS 1.2 with ECDHE and AES-GCM or ChaCha20, and a key of RSA, P-256, P-384 or Ed25519, and may require a client certificate"
        ),
        _ if cause.kind() == io::ErrorKind::UnexpectedEof => return address.lost("the broker closed it"),
        _ => return address.lost(cause),
    };
    address.tls_failed(problem)
}

/// Java accepts more certificates than rustls can verify. Trusting one as it is needs no chain.
fn refused_certificate(cause: &CertificateError) -> String {
    use CertificateError::*;
    let why = match cause {
        Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. } => {
            return format!(
                "its certificate is not valid: {cause}; renew it, or correct the clock"
            );
        }
        BadSignature => {
            return format!(
                "its certificate is not valid: {cause}; check that the truststore has the right CA, and that RSA keys have at least 2048 bits"
            );
        }
        UnsupportedSignatureAlgorithmContext { .. }
        | UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "its chain has a signature that is not supported, such as SHA-1, DSA or P-521".into()
        }
        Other(cause) => cause.to_string(),
        other => other.to_string(),
    };
    format!(
        "its certificate cannot be verified: {why}; issue a new one, or if you know it to be the broker's, add that certificate itself to the truststore"
    )
}
