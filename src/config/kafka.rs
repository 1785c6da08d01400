//! The settings of the Kafka listener.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use super::NodeConfigError::{self, Invalid, Requires};
use super::{Config, ConfigError, NodeOptions, address};
use pilgrimage_core::types::limits;

/// Where a node listens for Kafka clients. Its TLS and authentication are those of the node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KafkaListener {
    /// The address to listen on; port 0 picks a free one.
    pub listen: SocketAddr,
    /// The host and port that clients are told instead. An IPv6 address has no brackets.
    pub advertise: Option<(String, u16)>,
}

impl KafkaListener {
    /// A listener that advertises the address on which it listens.
    pub fn new(listen: SocketAddr) -> Self {
        let advertise = None;
        Self { listen, advertise }
    }
}

pub(super) fn listener(
    options: &NodeOptions,
    base: &Config,
) -> Result<Option<KafkaListener>, NodeConfigError> {
    let advertise = options.kafka_advertise.as_deref();
    let Some(listen) = &options.kafka_listen else {
        return advertise.map_or(Ok(None), |_| {
            Err(Requires("kafka_advertise", "kafka_listen"))
        });
    };
    let listen = address(listen).map_err(|_| Invalid {
        setting: "kafka_listen",
        why: format!("{listen:?} is not IP:PORT or PORT, such as 127.0.0.1:9092"),
    })?;
    if advertise.is_some() && base.nodes != 1 {
        return Err(ConfigError::SingleNode("kafka_advertise").into());
    }
    let advertise = advertise.map(|text| {
        host_and_port(text).ok_or_else(|| Invalid {
            setting: "kafka_advertise",
            why: format!(
                "{text:?} is not one HOST:PORT that clients can connect to, such as kafka.example.com:9092"
            ),
        })
    });
    let advertise = advertise.transpose()?;
    Ok(Some(KafkaListener { listen, advertise }))
}

fn host_and_port(text: &str) -> Option<(String, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let port = port.parse().ok().filter(|port| *port != 0)?;
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    let host = match host.strip_prefix('[') {
        Some(rest) => (rest.strip_suffix(']')).filter(|ip| ip.parse::<Ipv6Addr>().is_ok())?,
        None => Some(host).filter(|host| host.bytes().all(is_name))?,
    };
    let is_any = host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    ((1..=limits::ADDRESS_BYTES).contains(&host.len()) && !is_any).then(|| (host.to_owned(), port))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::NodeConfig;

    fn load(listen: &str, change: impl FnOnce(&mut NodeOptions)) -> Result<NodeConfig, String> {
        let mut options = NodeOptions {
            kafka_listen: Some(listen.into()),
            ..NodeOptions::default()
        };
        change(&mut options);
        NodeConfig::load(options, None).map_err(|error| error.to_string())
    }

    #[test]
    fn an_advertised_address_is_one_host_and_port() {
        let advertised = |text: &str| {
            let config = load("9092", |it| it.kafka_advertise = Some(text.into()));
            config.map(|config| config.kafka.unwrap().advertise.unwrap())
        };
        assert_eq!(advertised("node_1.test:1"), Ok(("node_1.test".into(), 1)));
        assert_eq!(advertised("[::1]:9092"), Ok(("::1".into(), 9092)));
        for text in [
            "a",
            ":1",
            "a:0",
            "a:1,b:1",
            "PLAINTEXT://a:1",
            "::1:1",
            "0.0.0.0:1",
            "[::]:1",
        ] {
            let error = advertised(text).unwrap_err();
            assert!(error.starts_with("kafka_advertise"), "{text}: {error}");
        }
    }

    #[test]
    fn a_listener_beyond_loopback_needs_credentials_and_tls_or_an_explicit_exception() {
        let exposed = "0.0.0.0:9092";
        assert!(load("9092", |_| {}).unwrap().auth.is_none());
        let error = load(exposed, |_| {}).unwrap_err();
        assert!(
            error.contains("0.0.0.0:9092 requires credentials"),
            "{error}"
        );
        let error = load(exposed, |it| it.auth = Some(false)).unwrap_err();
        assert!(error.contains("0.0.0.0:9092 would let anyone"), "{error}");
        let behind_proxy = load(exposed, |it| it.allow_plaintext = Some(true));
        assert!(behind_proxy.unwrap().auth.is_some());
        let open = load(exposed, |it| it.base.allow_anonymous = Some(true));
        assert!(open.unwrap().auth.is_none());
    }
}
