//! `tls`: a certificate authority for development, and server and client certificates from it.

use std::fs::Permissions;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};

use crate::failure::Failure;
use crate::output;

const DAY: Duration = Duration::from_secs(24 * 3600);
const CA_DAYS: u32 = 3650;
/// Apple's systems reject server certificates that last longer than 825 days.
const LEAF_DAYS: u32 = 730;
/// Every server certificate is valid for these.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Create certificates for development: a CA, a server certificate and client certificates.
#[derive(Debug, Args)]
pub(crate) struct TlsArgs {
    #[command(subcommand)]
    command: TlsCommand,
    /// Directory of the certificates and keys.
    #[arg(long, global = true, value_name = "DIR", default_value = "tls")]
    dir: PathBuf,
    /// Replace existing files.
    #[arg(long, global = true)]
    force: bool,
}

#[derive(Debug, Subcommand)]
enum TlsCommand {
    /// Create a CA (ca.pem, ca-key.pem) and a server certificate (server.pem, server-key.pem).
    Init(Hosts),
    /// Issue a new server certificate from the existing CA, to renew it or to change its names.
    Server(Hosts),
    /// Issue a client certificate for a user (client-USER.pem, client-USER-key.pem).
    Client {
        /// The user as whom the certificate authenticates.
        #[arg(value_parser = user_name)]
        user: String,
    },
}

#[derive(Debug, Args)]
struct Hosts {
    /// Names or IP addresses of the server besides localhost, 127.0.0.1 and ::1, comma-separated.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = host_name)]
    host: Vec<String>,
}

fn host_name(text: &str) -> Result<String, String> {
    let host = text.trim().trim_matches(['[', ']']).to_ascii_lowercase();
    match ServerName::try_from(host.strip_prefix("*.").unwrap_or(&host)) {
        Ok(_) => Ok(host),
        Err(_) => Err("give a DNS name or an IP address, without scheme and port".into()),
    }
}

fn user_name(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-@+".contains(c);
    match (1..=128).contains(&text.len()) && text.chars().all(is_allowed) {
        true => Ok(text.to_owned()),
        false => Err("a user name is 1 to 128 letters, digits and . _ - @ +".into()),
    }
}

impl From<rcgen::Error> for Failure {
    fn from(error: rcgen::Error) -> Self {
        Self::failed(format!("make a certificate: {error}"))
    }
}

/// Runs `tls`.
pub(crate) fn run(args: TlsArgs) -> Result<(), Failure> {
    let TlsArgs {
        command,
        dir,
        force,
    } = args;
    let pairs = match &command {
        TlsCommand::Init(hosts) => {
            let key = KeyPair::generate()?;
            let params = ca_params(&key);
            let ca = Pair {
                name: "ca".into(),
                certificate: params.self_signed(&key)?.pem(),
                key: key.serialize_pem(),
            };
            vec![ca, server(hosts, &Issuer::new(params, key))?]
        }
        TlsCommand::Server(hosts) => vec![server(hosts, &read_ca(&dir)?)?],
        TlsCommand::Client { user } => {
            let params = with_subject(CertificateParams::default(), user, LEAF_DAYS);
            let usage = ExtendedKeyUsagePurpose::ClientAuth;
            let name = format!("client-{user}");
            vec![issue(name, params, usage, &read_ca(&dir)?)?]
        }
    };
    write_all(&dir, &pairs, force)?;

    let at = |name: &str| format!("{}.pem", dir.join(name).display());
    let ca = at("ca");
    output::line(&match command {
        TlsCommand::Init(_) | TlsCommand::Server(_) => format!(
            "Start a node:\n  pilgrimage start --auth --tls-cert {} --tls-key {}\n\
             Clients trust its CA:\n  curl --cacert {ca} https://localhost:8080/healthz",
            at("server"),
            at("server-key"),
        ),
        TlsCommand::Client { user } => format!(
            "A node that was started with --tls-client-ca {ca} accepts it if the user {user} exists:\n  \
             curl --cacert {ca} --cert {} --key {} https://localhost:8080/v1/whoami",
            at(&format!("client-{user}")),
            at(&format!("client-{user}-key")),
        ),
    })
}

/// A certificate and its key, as PEM, for the files `NAME.pem` and `NAME-key.pem`.
struct Pair {
    name: String,
    certificate: String,
    key: String,
}

fn with_subject(mut params: CertificateParams, common_name: &str, days: u32) -> CertificateParams {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = rcgen::date_time_ymd(1970, 1, 1) + since_epoch.unwrap_or_default();
    // A client's clock may be behind.
    params.not_before = now - DAY;
    params.not_after = now + DAY * days;
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params
}

/// The CA's name follows from its key: two CAs differ in name, and later commands need not parse `ca.pem`.
fn ca_name(key: &KeyPair) -> String {
    let id = CertificateParams::default().key_identifier(key);
    format!("Pilgrimage development CA {}", hex::encode(&id[..8]))
}

fn ca_params(key: &KeyPair) -> CertificateParams {
    let mut params = with_subject(CertificateParams::default(), &ca_name(key), CA_DAYS);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn read_ca(dir: &Path) -> Result<Issuer<'static, KeyPair>, Failure> {
    let unusable =
        |what| Failure::failed(what).hint("`pilgrimage tls init` makes a CA; --dir says where");
    let read = |name| {
        let path = dir.join(name);
        let text = pilgrimage_core::text_file::read_pem(&path);
        text.map_err(|error| unusable(format!("read {}: {error}", path.display())))
    };
    let certificate = CertificateDer::from_pem_slice(read("ca.pem")?.as_bytes());
    let key = KeyPair::from_pem(&read("ca-key.pem")?);
    if let (Ok(certificate), Ok(key)) = (certificate, key) {
        let name = ca_name(&key).into_bytes();
        if certificate.windows(name.len()).any(|part| part == name) {
            return Ok(Issuer::new(ca_params(&key), key));
        }
    }
    Err(unusable(format!(
        "ca.pem and ca-key.pem in {} are not a pair that `pilgrimage tls init` made",
        dir.display()
    )))
}

fn server(hosts: &Hosts, ca: &Issuer<'_, KeyPair>) -> Result<Pair, Failure> {
    let mut names = LOOPBACK.map(String::from).to_vec();
    for host in &hosts.host {
        if !names.contains(host) {
            names.push(host.clone());
        }
    }
    let params = with_subject(CertificateParams::new(names)?, "Pilgrimage node", LEAF_DAYS);
    let usage = ExtendedKeyUsagePurpose::ServerAuth;
    issue("server".into(), params, usage, ca)
}

fn issue(
    name: String,
    mut params: CertificateParams,
    usage: ExtendedKeyUsagePurpose,
    ca: &Issuer<'_, KeyPair>,
) -> Result<Pair, Failure> {
    let key = KeyPair::generate()?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![usage];
    params.use_authority_key_identifier_extension = true;
    Ok(Pair {
        name,
        certificate: params.signed_by(&key, ca)?.pem(),
        key: key.serialize_pem(),
    })
}

/// Without `force`, writes nothing if one of the files exists.
fn write_all(dir: &Path, pairs: &[Pair], force: bool) -> Result<(), Failure> {
    let mut files = Vec::new();
    for pair in pairs {
        let path = |suffix| dir.join(format!("{}{suffix}", pair.name));
        files.push((path(".pem"), &pair.certificate, 0o644));
        files.push((path("-key.pem"), &pair.key, 0o600));
    }
    if !force && let Some((path, ..)) = files.iter().find(|(path, ..)| path.exists()) {
        let failure = Failure::failed(format!("{} exists; nothing was written", path.display()));
        return Err(failure.hint("--force replaces it, and --dir names another directory"));
    }
    for (path, text, mode) in &files {
        let write = || -> io::Result<()> {
            std::fs::create_dir_all(dir)?;
            // Renamed into place, so that a running node never reads half a file.
            let mut new = tempfile::NamedTempFile::new_in(dir)?;
            new.write_all(text.as_bytes())?;
            new.as_file()
                .set_permissions(Permissions::from_mode(*mode))?;
            new.as_file().sync_all()?;
            match force {
                true => new.persist(path)?,
                false => new.persist_noclobber(path)?,
            };
            Ok(())
        };
        write().map_err(|error| Failure::failed(format!("write {}: {error}", path.display())))?;
    }
    let paths = files.iter().map(|(path, ..)| path.display().to_string());
    output::line(&format!("Wrote {}.", paths.collect::<Vec<_>>().join(", ")))
}
