//! The settings of the Kafka listeners.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use super::NodeConfigError::{self, Invalid, Requires};
use super::{Config, ConfigError, NodeOptions, address};
use pilgrimage_core::types::limits;

const MAX_LISTENERS: usize = 8;
const MAX_NAME_BYTES: usize = 32;
/// The default, which is the timeout of Flink's transactions.
pub(super) const MAX_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(3600);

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

/// A setting that has one of a few words as its value.
pub(super) fn choice<T: Default + FromStr<Err = String>>(
    setting: &'static str,
    text: Option<&str>,
) -> Result<T, NodeConfigError> {
    let chosen = text.map_or(Ok(T::default()), str::parse);
    chosen.map_err(|why| Invalid { setting, why })
}

/// The listeners by name; the one without a name has the empty one.
pub(super) fn listeners(
    options: &NodeOptions,
    base: &Config,
) -> Result<BTreeMap<String, KafkaListener>, NodeConfigError> {
    let mut all = BTreeMap::new();
    for (name, text) in by_name("kafka_listen", options.kafka_listen.as_deref())? {
        let listen = address(text).map_err(|_| Invalid {
            setting: "kafka_listen",
            why: format!("{text:?} is not IP:PORT or PORT, such as 127.0.0.1:9092"),
        })?;
        if !name.is_empty() && base.nodes != 1 {
            return Err(ConfigError::SingleNode("a named listener in kafka_listen").into());
        }
        all.insert(name, KafkaListener::new(listen));
    }
    let setting = "kafka_advertise";
    for (name, text) in by_name(setting, options.kafka_advertise.as_deref())? {
        if all.is_empty() {
            return Err(Requires(setting, "kafka_listen"));
        }
        if base.nodes != 1 {
            return Err(ConfigError::SingleNode(setting).into());
        }
        let listener = all.get_mut(&name).ok_or_else(|| Invalid {
            setting,
            why: format!("has {text:?} for a listener that kafka_listen lacks: both need the same NAME=, or none"),
        })?;
        listener.advertise = Some(host_and_port(text).ok_or_else(|| Invalid {
            setting,
            why: format!(
                "{text:?} is not one HOST:PORT that clients can connect to, such as kafka.example.com:9092"
            ),
        })?);
    }
    Ok(all)
}

pub(super) fn max_transaction_timeout(options: &NodeOptions) -> Result<Duration, NodeConfigError> {
    let setting = "kafka_max_transaction_timeout";
    match options.kafka_max_transaction_timeout {
        None => Ok(MAX_TRANSACTION_TIMEOUT),
        Some(_) if options.kafka_listen.is_none() => Err(Requires(setting, "kafka_listen")),
        Some(timeout) if timeout < Duration::from_secs(1) => Err(Invalid {
            setting,
            why: format!("must be at least 1s, and is {timeout:?}"),
        }),
        Some(timeout) => Ok(timeout),
    }
}

/// Splits `ADDRESS,NAME=ADDRESS`. Names ignore case.
fn by_name<'a>(
    setting: &'static str,
    list: Option<&'a str>,
) -> Result<BTreeMap<String, &'a str>, NodeConfigError> {
    let mut all = BTreeMap::new();
    for item in list
        .into_iter()
        .flat_map(|list| list.trim().trim_end_matches(',').split(','))
    {
        let (name, text) = item.split_once('=').unwrap_or(("", item));
        let name = name.trim().to_ascii_lowercase();
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        let why = if text.contains("://") {
            format!(
                "has {item:?}: write ADDRESS or NAME=ADDRESS, since all listeners have the node's TLS and logins"
            )
        } else if MAX_NAME_BYTES < name.len() || !name.bytes().all(is_plain) {
            format!(
                "has the name {name:?}: use up to {MAX_NAME_BYTES} letters, digits, `-` and `_`"
            )
        } else if all.insert(name, text.trim()).is_some() {
            format!(
                "has {item:?} without a name of its own: write each further listener as NAME=ADDRESS"
            )
        } else if MAX_LISTENERS < all.len() {
            format!("has more than {MAX_LISTENERS} listeners")
        } else {
            continue;
        };
        return Err(Invalid { setting, why });
    }
    Ok(all)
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
    fn further_listeners_have_names_and_are_guarded_like_the_first() {
        let config = load("9092, Inside = 19092,\n", |it| {
            it.kafka_advertise = Some("INSIDE=a:1".into())
        })
        .unwrap();
        let all = config
            .kafka_listeners()
            .map(|(name, it)| (name, it.listen.port(), it.advertise.clone()));
        assert_eq!(
            all.collect::<Vec<_>>(),
            [
                (None, 9092, None),
                (Some("inside"), 19092, Some(("a".into(), 1)))
            ]
        );
        for (listen, advertise, why) in [
            ("1,2", None, "NAME=ADDRESS"),
            ("a=1,A=2", None, "a name of its own"),
            ("INSIDE://0.0.0.0:1", None, "NAME=ADDRESS"),
            ("a b=1", None, "letters, digits"),
            ("1,a=2", Some("b=host:2"), "kafka_listen lacks"),
            ("1,a=0.0.0.0:2", None, "requires credentials"),
        ] {
            let error =
                load(listen, |it| it.kafka_advertise = advertise.map(Into::into)).unwrap_err();
            assert!(error.contains(why), "{listen}: {error}");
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
