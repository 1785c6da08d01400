//! Ranges of IP addresses in CIDR notation.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use ipnet::IpNet;

/// A range of IP addresses, written as `10.0.0.0/8`, `fd00::/8` or a single address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressRange(IpNet);

/// A text that is not an [`AddressRange`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an IP address or a range such as 10.0.0.0/8")]
pub struct InvalidAddressRange(String);

impl AddressRange {
    /// The loopback addresses of IPv4 and IPv6.
    pub const LOOPBACK: [Self; 2] = [
        Self::ipv4([127, 0, 0, 0], 8),
        Self::ipv6([0, 0, 0, 0, 0, 0, 0, 1], 128),
    ];

    /// The IPv4 addresses whose first `prefix` bits are these.
    pub const fn ipv4([a, b, c, d]: [u8; 4], prefix: u8) -> Self {
        let network = IpAddr::V4(Ipv4Addr::new(a, b, c, d));
        Self(IpNet::new_assert(network, prefix))
    }

    /// The IPv6 addresses whose first `prefix` bits are these.
    pub const fn ipv6([a, b, c, d, e, f, g, h]: [u16; 8], prefix: u8) -> Self {
        let network = IpAddr::V6(Ipv6Addr::new(a, b, c, d, e, f, g, h));
        Self(IpNet::new_assert(network, prefix))
    }

    /// Whether the range has this address. An IPv4 range has no IPv6 address, and the reverse.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address)
    }
}

impl FromStr for AddressRange {
    type Err = InvalidAddressRange;

    fn from_str(text: &str) -> Result<Self, InvalidAddressRange> {
        let invalid = || InvalidAddressRange(text.chars().take(64).collect());
        let range = text.trim();
        match range.parse::<IpAddr>() {
            Ok(address) => Ok(Self(address.into())),
            Err(_) => range.parse().map(Self).map_err(|_| invalid()),
        }
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_has_the_addresses_with_its_prefix() {
        for (range, address, expected) in [
            ("10.0.0.0/8", "10.255.0.1", true),
            ("10.0.0.0/8", "11.0.0.0", false),
            (" 10.1.2.3 ", "10.1.2.3", true),
            ("10.1.2.3", "10.1.2.2", false),
            ("0.0.0.0/0", "203.0.113.9", true),
            ("0.0.0.0/0", "::1", false),
            ("fd00::/8", "fdff::1", true),
            ("fd00::/8", "fc00::1", false),
        ] {
            let parsed: AddressRange = range.parse().unwrap();
            assert_eq!(
                parsed.contains(address.parse().unwrap()),
                expected,
                "{range}"
            );
            assert_eq!(parsed.to_string().parse(), Ok(parsed));
        }
        for text in ["", "host", "10.0.0.0/33", "::/129", "10.0.0.0/", "10/8"] {
            assert!(text.parse::<AddressRange>().is_err(), "{text}");
        }
    }
}
