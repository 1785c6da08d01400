//! TLS for the listeners: certificates that reload, the handshake, and the name in a client certificate.

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use rustls::ServerConfig;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::Certificate;
use crate::expiry::{Expiry, Validity};
use pilgrimage_core::text_file;

/// How often the files are read to see whether they have changed.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// The first byte that a TLS client sends.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The PEM files of a TLS listener.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsFiles {
    /// The certificate chain, in any order.
    pub cert: PathBuf,
    /// The certificate's private key: PKCS #8, PKCS #1 or SEC 1, not encrypted.
    pub key: PathBuf,
    /// The CAs that issue client certificates. Clients are asked for a certificate only if this is set.
    pub client_ca: Option<PathBuf>,
}

impl TlsFiles {
    /// A certificate chain and its key.
    pub fn new(cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self {
            cert: cert.into(),
            key: key.into(),
            client_ca: None,
        }
    }
}

/// Why a certificate, key or CA file cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{setting} {}: {why}", .path.display())]
pub struct TlsError {
    setting: &'static str,
    path: PathBuf,
    why: String,
}

/// A PEM file as it was read. Not `Debug`: it may hold a key.
#[derive(Clone, PartialEq, Eq)]
struct PemFile {
    setting: &'static str,
    path: PathBuf,
    text: String,
}

impl PemFile {
    fn read(setting: &'static str, path: &Path) -> Result<Self, TlsError> {
        let mut file = Self {
            setting,
            path: path.to_owned(),
            text: String::new(),
        };
        file.text = text_file::read_pem(path).map_err(|error| file.error(error))?;
        Ok(file)
    }

    fn error(&self, why: impl ToString) -> TlsError {
        TlsError {
            setting: self.setting,
            path: self.path.clone(),
            why: why.to_string(),
        }
    }

    /// The parser's own message is not used: it may quote a key.
    fn malformed(&self) -> TlsError {
        self.error("the PEM text is incomplete or malformed")
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        match CertificateDer::pem_slice_iter(self.text.as_bytes()).collect::<Result<Vec<_>, _>>() {
            Ok(none) if none.is_empty() => Err(self.error("the file holds no PEM certificate")),
            Ok(certificates) => Ok(certificates),
            Err(_) => Err(self.malformed()),
        }
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        PrivateKeyDer::from_pem_slice(self.text.as_bytes()).map_err(|error| match error {
            _ if self.text.contains("ENCRYPTED") => {
                self.error("the key is encrypted; `openssl pkey` removes the passphrase")
            }
            pem::Error::NoItemsFound => self.error("the file holds no PEM private key"),
            _ => self.malformed(),
        })
    }
}

/// The contents of [`TlsFiles`] at one time.
#[derive(Clone, PartialEq, Eq)]
struct Contents {
    cert: PemFile,
    key: PemFile,
    client_ca: Option<PemFile>,
}

impl Contents {
    async fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        let (files, path) = (files.clone(), files.cert.clone());
        let read = tokio::task::spawn_blocking(move || {
            let client_ca = files.client_ca.as_deref();
            Ok(Self {
                cert: PemFile::read("tls_cert", &files.cert)?,
                key: PemFile::read("tls_key", &files.key)?,
                client_ca: client_ca
                    .map(|path| PemFile::read("tls_client_ca", path))
                    .transpose()?,
            })
        });
        read.await.map_err(|error| TlsError {
            setting: "tls_cert",
            path,
            why: error.to_string(),
        })?
    }

    /// The listener's configuration, and the validity of the certificates in it.
    fn server_config(&self) -> Result<(ServerConfig, Vec<Validity>), TlsError> {
        let provider = crate::ring_provider();
        let mut validities = Vec::new();
        let verifier = match &self.client_ca {
            None => WebPkiClientVerifier::no_client_auth(),
            Some(file) => {
                let roots = file.certificates()?;
                validities.extend(Validity::of(file.setting, &roots));
                crate::client_verifier(roots, provider.clone())
                    .ok_or_else(|| file.error(NOT_X509))?
            }
        };
        let key = crate::certified_key(self.cert.certificates()?, self.key.private_key()?)
            .map_err(|error| match error {
                rustls::Error::InconsistentKeys(_) => self.key.error(format!(
                    "the key does not match any certificate in {}",
                    self.cert.path.display()
                )),
                rustls::Error::InvalidCertificate(_) => self.cert.error(NOT_X509),
                _ => self.key.error(
                    "the key is not RSA (2048 to 4096 bits), ECDSA (P-256, P-384) or Ed25519",
                ),
            })?;
        validities.extend(Validity::of(self.cert.setting, &key.cert));
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| self.cert.error(error))?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        if self.client_ca.is_some() {
            // A resumed session would keep a client certificate in use after it has expired.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }
        Ok((config, validities))
    }
}

const NOT_X509: &str = "the certificate is not valid X.509 version 3";

/// A connection after its handshake.
pub type TlsStream = tokio_rustls::server::TlsStream<BufReader<TcpStream>>;

/// The listeners' TLS configuration. Clones share it.
#[derive(Debug, Clone)]
pub struct Tls {
    files: Arc<TlsFiles>,
    config: Arc<ArcSwap<ServerConfig>>,
    expiry: Arc<Expiry>,
}

impl Tls {
    /// Reads and checks the files.
    pub async fn load(files: TlsFiles) -> Result<Self, TlsError> {
        let (config, validities) = Contents::read(&files).await?.server_config()?;
        Ok(Self {
            files: Arc::new(files),
            config: Arc::new(ArcSwap::from_pointee(config)),
            expiry: Arc::new(Expiry::new(validities)),
        })
    }

    /// Applies changes of the files to new connections, until it is dropped. It compares contents, so it also
    /// notices a swapped symbolic link or a copy that keeps its modification time. It also reports certificates that
    /// expire.
    pub async fn reload(&self) -> Infallible {
        let mut seen = None;
        loop {
            let read = Contents::read(&self.files).await;
            if seen.as_ref() != Some(&read) {
                match read.clone().and_then(|contents| contents.server_config()) {
                    Ok((config, validities)) => {
                        self.config.store(Arc::new(config));
                        self.expiry.replace(validities);
                        if seen.is_some() {
                            tracing::info!("TLS certificates reloaded");
                        }
                    }
                    Err(error) => {
                        tracing::warn!(%error, "TLS certificates not reloaded; the previous ones stay in use");
                    }
                }
                seen = Some(read);
            }
            self.expiry.report();
            tokio::time::sleep(RELOAD_INTERVAL).await;
        }
    }

    /// Performs the handshake, offering these ALPN protocols. The caller sets the timeout. rustls reads 4 KiB at a
    /// time, so a buffer of `buffer_bytes` below it saves system calls on large requests.
    pub async fn accept(
        &self,
        stream: TcpStream,
        protocols: &[&str],
        buffer_bytes: usize,
    ) -> io::Result<TlsStream> {
        let mut config = ServerConfig::clone(&self.config.load());
        config.alpn_protocols = protocols.iter().map(|it| it.as_bytes().to_vec()).collect();
        let stream = BufReader::with_capacity(buffer_bytes, stream);
        TlsAcceptor::from(Arc::new(config)).accept(stream).await
    }
}

/// Waits for the client's first byte without consuming it, and says whether it starts a handshake.
pub async fn starts_handshake(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    match stream.peek(&mut first).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(first == [HANDSHAKE_RECORD]),
    }
}

/// The common name of the client's certificate, which the handshake has verified.
pub fn client_name(stream: &TlsStream) -> Option<String> {
    let certificate = Certificate::parse(stream.get_ref().1.peer_certificates()?.first()?)?;
    certificate.common_name().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use rcgen::KeyPair;

    use super::*;

    #[tokio::test]
    async fn pem_files_are_read_as_saved_and_a_bad_one_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let files = TlsFiles::new(dir.path().join("cert"), dir.path().join("key"));
        let load = async |cert: &str, key: &str| {
            std::fs::write(&files.cert, cert).unwrap();
            std::fs::write(&files.key, key).unwrap();
            Tls::load(files.clone()).await
        };
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let (cert, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        let windows = |pem: &str| format!("\u{feff}{}", pem.replace('\n', "\r\n"));
        let both = windows(&cert) + &windows(&key);
        load(&both, &both).await.unwrap();
        load(cert.trim_end(), key.trim_end()).await.unwrap();
        let joined = format!("{}{cert}", key.trim_end());
        load(&joined, &joined).await.unwrap();

        let other_key = KeyPair::generate().unwrap().serialize_pem();
        let encrypted = key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");
        let not_x509 = key.replace("PRIVATE KEY", "CERTIFICATE");
        for (cert, key, setting, why) in [
            (&*key, &*cert, "tls_cert", "no PEM certificate"),
            (&cert[..100], &*key, "tls_cert", "incomplete"),
            (&*not_x509, &*key, "tls_cert", "X.509"),
            (&*cert, &*cert, "tls_key", "no PEM private key"),
            (&*cert, &*other_key, "tls_key", "does not match"),
            (&*cert, &*encrypted, "tls_key", "encrypted"),
        ] {
            let error = load(cert, key).await.unwrap_err().to_string();
            assert!(error.starts_with(setting) && error.contains(why), "{error}");
        }
    }
}
