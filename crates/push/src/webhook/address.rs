//! The addresses that a delivery may connect to.

use std::net::{IpAddr, Ipv4Addr};

use pilgrimage_core::types::AddressRange;

const fn ipv4(network: [u8; 4], prefix: u8) -> AddressRange {
    AddressRange::ipv4(network, prefix)
}

const fn ipv6(first: u16, second: u16, prefix: u8) -> AddressRange {
    AddressRange::ipv6([first, second, 0, 0, 0, 0, 0, 0], prefix)
}

/// Cloud providers serve credentials here.
const LINK_LOCAL: [AddressRange; 2] = [ipv4([169, 254, 0, 0], 16), ipv6(0xfe80, 0, 10)];

/// The metadata services of clouds that are not link-local.
const METADATA: [AddressRange; 9] = [
    // Alibaba Cloud.
    ipv4([100, 100, 100, 200], 32),
    AddressRange::ipv6([0xfd00, 0x100, 0, 0, 0, 0, 0x100, 0x200], 128),
    // AWS, for instances and for pods.
    ipv6(0xfd00, 0xec2, 64),
    // Azure.
    ipv4([168, 63, 129, 16], 32),
    // Google Cloud.
    AddressRange::ipv6([0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254], 128),
    // Linode.
    AddressRange::ipv6([0xfd00, 0xa9fe, 0xa9fe, 0, 0, 0, 0, 1], 128),
    // Oracle Cloud.
    ipv4([192, 0, 0, 192], 32),
    AddressRange::ipv6([0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe], 128),
    // Scaleway.
    AddressRange::ipv6([0xfd00, 0x42, 0, 0, 0, 0, 0, 0x42], 128),
];

/// Unspecified addresses, which reach the node itself, multicast and broadcast.
const NO_HOST: [AddressRange; 5] = [
    ipv4([0, 0, 0, 0], 8),
    ipv4([224, 0, 0, 0], 4),
    ipv4([255, 255, 255, 255], 32),
    ipv6(0, 0, 128),
    ipv6(0xff00, 0, 8),
];

/// Private and special-purpose ranges. In IPv6, so is everything outside [`GLOBAL_UNICAST`].
const NOT_PUBLIC: [AddressRange; 14] = [
    ipv4([10, 0, 0, 0], 8),
    ipv4([100, 64, 0, 0], 10),
    ipv4([172, 16, 0, 0], 12),
    ipv4([192, 0, 0, 0], 24),
    ipv4([192, 0, 2, 0], 24),
    ipv4([192, 88, 99, 0], 24),
    ipv4([192, 168, 0, 0], 16),
    ipv4([198, 18, 0, 0], 15),
    ipv4([198, 51, 100, 0], 24),
    ipv4([203, 0, 113, 0], 24),
    ipv4([240, 0, 0, 0], 4),
    ipv6(0x2001, 0, 23),
    ipv6(0x2001, 0xdb8, 32),
    ipv6(0x3fff, 0, 20),
];

const GLOBAL_UNICAST: AddressRange = ipv6(0x2000, 0, 3);

/// Why an address may not be connected to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Forbidden {
    #[error("a link-local address, which is never allowed")]
    LinkLocal,
    #[error("the address of a cloud's metadata service, which is never allowed")]
    Metadata,
    #[error("an unspecified, multicast or broadcast address, which is never allowed")]
    NoHost,
    #[error("a loopback address, which the node's push_allow setting does not include")]
    Loopback,
    #[error("a private or reserved address, which the node's push_allow setting does not include")]
    NotPublic,
}

/// Passes public addresses, and others that are in `allowed`.
pub(super) fn check(address: IpAddr, allowed: &[AddressRange]) -> Result<(), Forbidden> {
    let address = embedded_ipv4(address).map_or(address, IpAddr::V4);
    let is_in = |ranges: &[AddressRange]| ranges.iter().any(|range| range.contains(address));
    if is_in(&LINK_LOCAL) {
        Err(Forbidden::LinkLocal)
    } else if is_in(&METADATA) {
        Err(Forbidden::Metadata)
    } else if is_in(&NO_HOST) {
        Err(Forbidden::NoHost)
    } else if is_in(allowed) {
        Ok(())
    } else if address.is_loopback() {
        Err(Forbidden::Loopback)
    } else if is_in(&NOT_PUBLIC) || (address.is_ipv6() && !GLOBAL_UNICAST.contains(address)) {
        Err(Forbidden::NotPublic)
    } else {
        Ok(())
    }
}

/// The IPv4 address behind a mapped, translated, compatible, NAT64 or 6to4 address.
fn embedded_ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    let IpAddr::V6(address) = address else {
        return None;
    };
    let (high, low) = match address.segments() {
        [0, 0, 0, 0, 0, 0, 0, 0 | 1] => return None,
        [0, 0, 0, 0, 0, 0 | 0xffff, high, low]
        | [0, 0, 0, 0, 0xffff, 0, high, low]
        | [0x64, 0xff9b, 0 | 1, 0, 0, 0, high, low]
        | [0x2002, high, low, ..] => (high, low),
        _ => return None,
    };
    Some(Ipv4Addr::from_bits(
        (u32::from(high) << 16) | u32::from(low),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_all(addresses: &str, allowed: &[&str], expected: Result<(), Forbidden>) {
        let allowed: Vec<AddressRange> = allowed.iter().map(|it| it.parse().unwrap()).collect();
        for address in addresses.split_whitespace() {
            let found = check(address.parse().unwrap(), &allowed);
            assert_eq!(found, expected, "{address}");
        }
    }

    #[test]
    fn only_public_addresses_pass_by_default() {
        let public =
            "9.255.255.255 11.0.0.0 172.32.0.1 100.128.0.1 2600::1 ::ffff:11.0.0.1 64:ff9b::b00:1";
        assert_all(public, &[], Ok(()));
        let private = "10.0.0.1 172.31.255.255 192.168.1.1 100.64.0.1 198.19.0.1 240.0.0.1 fd00::1 fec0::1 \
            2001::1 2001:db8::1 ::ffff:10.0.0.1 ::10.0.0.1 64:ff9b::a00:1 2002:a00:1::";
        assert_all(private, &[], Err(Forbidden::NotPublic));
        let loopback = "127.0.0.1 127.9.9.9 ::1 ::ffff:127.0.0.1";
        assert_all(loopback, &[], Err(Forbidden::Loopback));
    }

    #[test]
    fn allowed_ranges_add_to_the_public_ones() {
        let allowed = ["10.1.0.0/16", "::1"];
        assert_all("10.1.2.3 ::ffff:10.1.2.3 ::1 11.0.0.1", &allowed, Ok(()));
        assert_all("10.2.0.1", &allowed, Err(Forbidden::NotPublic));
        assert_all("127.0.0.1", &allowed, Err(Forbidden::Loopback));
    }

    #[test]
    fn no_range_allows_a_metadata_service() {
        let services = "100.100.100.200 168.63.129.16 192.0.0.192 ::ffff:100.100.100.200 64:ff9b::6464:64c8 \
            fd00:ec2::254 fd00:ec2::23 fd20:ce::254 fd00:c1::a9fe:a9fe fd00:a9fe:a9fe::1 fd00:42::42 fd00:100::100:200";
        for address in services.split_whitespace() {
            for allowed in [&[][..], &["0.0.0.0/0", "::/0"], &[address]] {
                assert_all(address, allowed, Err(Forbidden::Metadata));
            }
        }
        let private = ["100.64.0.0/10", "fd00::/8"];
        assert_all("100.100.100.201 fd00::254 fd20:ce::1", &private, Ok(()));
    }

    #[test]
    fn no_range_allows_link_local_or_unspecified_addresses() {
        let all = ["0.0.0.0/0", "::/0"];
        let link_local =
            "169.254.0.1 fe80::1 febf::1 ::ffff:169.254.0.1 64:ff9b::a9fe:1 2002:a9fe:1::1";
        assert_all(link_local, &all, Err(Forbidden::LinkLocal));
        let no_host = "0.0.0.0 0.1.2.3 :: ::ffff:0.0.0.0 224.0.0.1 255.255.255.255 ff02::1";
        assert_all(no_host, &all, Err(Forbidden::NoHost));
    }
}
