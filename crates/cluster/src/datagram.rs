//! Sealed datagrams: what gossip travels in.
//!
//! Each is encrypted (AES-256-GCM) under a key that its process derives from the cluster secret, and
//! bound to its head: who sent it in which session, its number there, and the session of whom it is for. A session is a random
//! number that a process draws when it starts. So a datagram counts once, and only for the process
//! that it was sent to: what was recorded before a restart of either side means nothing after it.
//! No clock is involved (PROTOCOL C1).
//!
//! Who does not know the receiver's session is answered with it, in a datagram no longer than the
//! shortest one, and gossips again; that answer is itself for one session only.
//!
//! chitchat sizes its messages for a whole datagram and cannot be told to leave space for encryption.
//! A message that no longer fits is sent in two halves, each in a datagram of its own.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use aes_gcm::aead::Generate;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use zeroize::Zeroizing;

use super::Refused;
use pilgrimage_core::record::seal::derive;
use pilgrimage_core::types::NodeId;

const VERSION: u8 = 2;
/// The version in which all nodes share one key. It is spoken only to nodes that speak it, during an upgrade.
const SHARED_KEY_VERSION: u8 = 1;
/// The top 16 bits of the sessions of processes that speak [`VERSION`]. A receiver's session, and not the last
/// datagram from it, decides the version, so two such processes never stay on the shared key.
const SESSION_MARK: u64 = 0x5047;
/// Datagrams under one key; far below the 2^32 for which random nonces are safe.
const DATAGRAMS_PER_KEY: u64 = 1 << 24;
/// Version, kind, node, session, number, session of the receiver.
const HEAD_BYTES: usize = 1 + 1 + 4 + 8 + 8 + 8;
const NONCE_BYTES: usize = 12;
const TAG_BYTES: usize = 16;
/// Where the content begins.
const CONTENT_AT: usize = HEAD_BYTES + NONCE_BYTES;
/// What UDP over IPv4 carries.
pub(super) const DATAGRAM_BYTES: usize = 65_507;
/// Numbers below the highest seen that are still taken: datagrams overtake each other.
const WINDOW: u64 = 128;
/// Sessions of one node that are remembered. More than one matters only around its restart.
const SESSIONS: usize = 8;
/// Nodes and addresses that are remembered. Only holders of the secret make entries.
const NODES: usize = 4096;

/// What a datagram is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
enum Kind {
    /// Carries gossip.
    Gossip = 0,
    /// Tells the session of the sender to somebody who did not know it.
    Session = 1,
    /// The first half of a message that is too long for one datagram.
    FirstHalf = 2,
    /// The second half, whose number follows that of the first.
    SecondHalf = 3,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Head {
    version: u8,
    kind: Kind,
    node: NodeId,
    session: u64,
    number: u64,
    to_session: u64,
}

impl Head {
    /// Whether this is the first half of the message that `second` completes.
    fn precedes(self, second: Self) -> bool {
        (self.kind, second.kind) == (Kind::FirstHalf, Kind::SecondHalf)
            && self.session == second.session
            && self.number.checked_add(1) == Some(second.number)
    }

    /// The key of the datagram with this head.
    fn key(self, shared: &[u8; 32]) -> Zeroizing<[u8; 32]> {
        if self.version == SHARED_KEY_VERSION {
            return Zeroizing::new(*shared);
        }
        let info: [&[u8]; 4] = [
            b"pilgrimage/gossip/2",
            &self.node.0.to_be_bytes(),
            &self.session.to_be_bytes(),
            &(self.number / DATAGRAMS_PER_KEY).to_be_bytes(),
        ];
        derive(shared, &info)
    }

    /// The cipher is ring's, because that of `aes_gcm` is generic code, which is very slow in an unoptimised build.
    fn cipher(self, shared: &[u8; 32]) -> Option<LessSafeKey> {
        let key = UnboundKey::new(&AES_256_GCM, &*self.key(shared));
        key.ok().map(LessSafeKey::new)
    }

    fn write(self) -> [u8; HEAD_BYTES] {
        let mut head = [0; HEAD_BYTES];
        let fields = [self.version, self.kind as u8]
            .into_iter()
            .chain(self.node.0.to_be_bytes())
            .chain(self.session.to_be_bytes())
            .chain(self.number.to_be_bytes())
            .chain(self.to_session.to_be_bytes());
        for (byte, field) in head.iter_mut().zip(fields) {
            *byte = field;
        }
        head
    }

    fn read(head: &[u8; HEAD_BYTES]) -> Option<Self> {
        let (&[version, kind], rest) = head.split_first_chunk::<2>()?;
        if ![VERSION, SHARED_KEY_VERSION].contains(&version) {
            return None;
        }
        let kind = match kind {
            0 => Kind::Gossip,
            1 => Kind::Session,
            2 => Kind::FirstHalf,
            3 => Kind::SecondHalf,
            _ => return None,
        };
        let (node, rest) = rest.split_first_chunk::<4>()?;
        let (session, rest) = rest.split_first_chunk::<8>()?;
        let (number, rest) = rest.split_first_chunk::<8>()?;
        let to_session = rest.first_chunk::<8>()?;
        Some(Self {
            version,
            kind,
            node: NodeId(u32::from_be_bytes(*node)),
            session: u64::from_be_bytes(*session),
            number: u64::from_be_bytes(*number),
            to_session: u64::from_be_bytes(*to_session),
        })
    }
}

/// Which numbers of a session have come.
#[derive(Debug, Clone, Copy)]
struct Seen {
    session: u64,
    highest: u64,
    /// Bit `n` is `highest - n`.
    bits: u128,
}

impl Seen {
    /// Notes a number. False when it came before, or is too old to know.
    fn note(&mut self, number: u64) -> bool {
        if let Some(ahead) = number.checked_sub(self.highest).filter(|ahead| 0 < *ahead) {
            let shift = u32::try_from(ahead).unwrap_or(u32::MAX);
            self.bits = self.bits.checked_shl(shift).unwrap_or(0) | 1;
            self.highest = number;
            return true;
        }
        let behind = self.highest.saturating_sub(number);
        if WINDOW <= behind {
            return false;
        }
        let bit = 1_u128 << behind;
        let new = self.bits & bit == 0;
        self.bits |= bit;
        new
    }
}

/// What came in a datagram.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Opened {
    /// Gossip, sealed for this process by a holder of the secret.
    Gossip(Vec<u8>),
    /// To be sent back: the sender does not know this process yet.
    Reply(Vec<u8>),
    /// Nothing to be done.
    Nothing,
}

/// Seals and opens the datagrams of one process.
pub(super) struct Sealer {
    key: Zeroizing<[u8; 32]>,
    node: NodeId,
    session: u64,
    number: u64,
    /// The session of the process at each address.
    known: BTreeMap<SocketAddr, u64>,
    seen: BTreeMap<NodeId, VecDeque<Seen>>,
    /// For each node in `seen`, at most one half of a message that waits for the other.
    halves: BTreeMap<NodeId, (Head, Vec<u8>)>,
    refused: Refused,
}

impl Sealer {
    pub(super) fn new(key: &Zeroizing<[u8; 32]>, node: NodeId, refused: Refused) -> Self {
        Self {
            key: key.clone(),
            node,
            session: SESSION_MARK << 48 | u64::from_be_bytes(<[u8; 8]>::generate()) >> 16,
            number: 0,
            known: BTreeMap::new(),
            seen: BTreeMap::new(),
            halves: BTreeMap::new(),
            refused,
        }
    }

    /// The datagrams that carry this message to that address; none when two are not enough.
    pub(super) fn datagrams(&mut self, to: SocketAddr, message: &[u8]) -> Option<Vec<Vec<u8>>> {
        if let Some(whole) = self.seal(to, message) {
            return Some(vec![whole]);
        }
        let (first, second) = message.split_at(message.len() / 2);
        let to = self.session_at(to);
        Some(vec![
            self.seal_as(Kind::FirstHalf, to, first)?,
            self.seal_as(Kind::SecondHalf, to, second)?,
        ])
    }

    /// The datagram that carries this gossip to that address; none when it would be too long.
    pub(super) fn seal(&mut self, to: SocketAddr, gossip: &[u8]) -> Option<Vec<u8>> {
        self.seal_as(Kind::Gossip, self.session_at(to), gossip)
    }

    fn session_at(&self, address: SocketAddr) -> u64 {
        self.known.get(&address).copied().unwrap_or_default()
    }

    fn seal_as(&mut self, kind: Kind, to_session: u64, content: &[u8]) -> Option<Vec<u8>> {
        if DATAGRAM_BYTES < CONTENT_AT + content.len() + TAG_BYTES {
            return None;
        }
        self.number += 1;
        let version = match to_session == 0 || to_session >> 48 == SESSION_MARK {
            true => VERSION,
            false => SHARED_KEY_VERSION,
        };
        let head = Head {
            version,
            kind,
            node: self.node,
            session: self.session,
            number: self.number,
            to_session,
        };
        let (cipher, head) = (head.cipher(&self.key)?, head.write());
        let nonce = <[u8; NONCE_BYTES]>::generate();
        let mut datagram = Vec::with_capacity(CONTENT_AT + content.len() + TAG_BYTES);
        datagram.extend_from_slice(&head);
        datagram.extend_from_slice(&nonce);
        datagram.extend_from_slice(content);
        let sealed = datagram.get_mut(CONTENT_AT..)?;
        let tag = cipher
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(head),
                sealed,
            )
            .ok()?;
        datagram.extend_from_slice(tag.as_ref());
        Some(datagram)
    }

    /// Opens what came from that address.
    pub(super) fn open(&mut self, from: SocketAddr, datagram: &[u8]) -> Opened {
        let Some((head, content)) = self.authentic(datagram) else {
            self.refused.datagram();
            return Opened::Nothing;
        };
        if head.to_session != self.session {
            // It may be a replay of what was meant for an earlier process: nothing of it is used
            // but the address and session to answer to.
            return match head.kind {
                Kind::Gossip | Kind::FirstHalf | Kind::SecondHalf => self
                    .seal_as(Kind::Session, head.session, &[])
                    .map_or(Opened::Nothing, Opened::Reply),
                Kind::Session => Opened::Nothing,
            };
        }
        if !self.first(head) {
            self.refused.datagram();
            return Opened::Nothing;
        }
        if NODES <= self.known.len() && !self.known.contains_key(&from) {
            self.known.clear();
        }
        self.known.insert(from, head.session);
        match head.kind {
            Kind::Gossip => Opened::Gossip(content),
            Kind::Session => Opened::Nothing,
            Kind::FirstHalf | Kind::SecondHalf => self.join(head, content),
        }
    }

    /// Joins the halves of a message in either order of arrival. A half whose partner was lost is
    /// replaced by the next one from that node.
    fn join(&mut self, head: Head, content: Vec<u8>) -> Opened {
        match self.halves.remove(&head.node) {
            Some((other, first)) if other.precedes(head) => {
                Opened::Gossip([first, content].concat())
            }
            Some((other, second)) if head.precedes(other) => {
                Opened::Gossip([content, second].concat())
            }
            _ => {
                self.halves.insert(head.node, (head, content));
                Opened::Nothing
            }
        }
    }

    /// Head and content, if a holder of the secret has sealed them so.
    fn authentic(&self, datagram: &[u8]) -> Option<(Head, Vec<u8>)> {
        let (head, rest) = datagram.split_first_chunk::<HEAD_BYTES>()?;
        let (nonce, rest) = rest.split_first_chunk::<NONCE_BYTES>()?;
        let (sealed, tag) = rest.split_last_chunk::<TAG_BYTES>()?;
        // Before the cipher: what is no datagram of ours costs nothing.
        let fields = Head::read(head).filter(|fields| fields.node != self.node)?;
        let mut content = sealed.to_vec();
        fields
            .cipher(&self.key)?
            .open_in_place_separate_tag(
                Nonce::assume_unique_for_key(*nonce),
                Aad::from(head),
                (*tag).into(),
                &mut content,
                0..,
            )
            .ok()?;
        Some((fields, content))
    }

    /// Whether this datagram comes for the first time.
    fn first(&mut self, head: Head) -> bool {
        if NODES <= self.seen.len() && !self.seen.contains_key(&head.node) {
            return false;
        }
        let sessions = self.seen.entry(head.node).or_default();
        if let Some(seen) = sessions.iter_mut().find(|s| s.session == head.session) {
            return seen.note(head.number);
        }
        if sessions.len() == SESSIONS {
            sessions.pop_front();
        }
        sessions.push_back(Seen {
            session: head.session,
            highest: head.number,
            bits: 1,
        });
        true
    }
}

#[cfg(test)]
mod tests {
    use aes_gcm::Aes256Gcm;
    use aes_gcm::aead::{AeadInOut, KeyInit};

    use super::*;

    fn sealer(node: u32) -> Sealer {
        Sealer::new(&Zeroizing::new([7; 32]), NodeId(node), Refused::default())
    }

    fn at(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    /// Two processes that know each other's session, at the addresses 1 and 2.
    fn acquainted() -> (Sealer, Sealer) {
        let (mut one, mut two) = (sealer(1), sealer(2));
        let first = one.seal(at(2), b"hi").unwrap();
        let Opened::Reply(reply) = two.open(at(1), &first) else {
            panic!("a stranger's datagram was taken, or not answered");
        };
        assert!(reply.len() <= first.len());
        assert_eq!(one.open(at(2), &reply), Opened::Nothing);
        (one, two)
    }

    fn gossip(text: &str) -> Opened {
        Opened::Gossip(text.into())
    }

    /// Whether the datagram decrypts under the key of this head, with the library that older nodes use.
    fn is_under(datagram: &[u8], key_of: Head) -> bool {
        let (head, rest) = datagram.split_first_chunk::<HEAD_BYTES>().unwrap();
        let (nonce, rest) = rest.split_first_chunk::<NONCE_BYTES>().unwrap();
        let cipher = Aes256Gcm::new((&*key_of.key(&[7; 32])).into());
        let decrypted = cipher.decrypt_in_place(nonce.into(), head, &mut rest.to_vec());
        decrypted.is_ok()
    }

    #[test]
    fn each_process_has_its_own_key_and_changes_it_before_nonces_could_repeat() {
        let head_of = |datagram: &[u8]| Head::read(datagram.first_chunk().unwrap()).unwrap();
        let (mut one, mut two) = acquainted();
        let first = one.seal(at(2), b"a").unwrap();
        one.number += DATAGRAMS_PER_KEY;
        let later = one.seal(at(2), b"b").unwrap();
        let restarted = sealer(1).seal(at(2), b"c").unwrap();
        assert!(is_under(&first, head_of(&first)));
        assert!(!is_under(&later, head_of(&first)) && !is_under(&restarted, head_of(&first)));
        assert_eq!(two.open(at(1), &later), gossip("b"));
    }

    #[test]
    fn a_node_that_speaks_the_first_version_is_answered_in_it() {
        let (mut old, mut new) = (sealer(1), sealer(2));
        old.session = 77;
        old.known.insert(at(2), 78);
        let Opened::Reply(reply) = new.open(at(1), &old.seal(at(2), b"hi").unwrap()) else {
            panic!("no reply");
        };
        assert_eq!(reply[0], SHARED_KEY_VERSION);
        old.open(at(2), &reply);
        assert_eq!(
            new.open(at(1), &old.seal(at(2), b"a").unwrap()),
            gossip("a")
        );
        let stale = new.seal(at(1), b"b").unwrap();
        assert_eq!(stale[0], SHARED_KEY_VERSION);

        // Its upgraded successor gets that datagram, and both leave the shared key.
        let Opened::Reply(reply) = sealer(1).open(at(2), &stale) else {
            panic!("no reply");
        };
        new.open(at(1), &reply);
        assert_eq!([reply[0], new.seal(at(1), b"c").unwrap()[0]], [VERSION; 2]);
    }

    #[test]
    fn gossip_arrives_once_both_know_each_other_and_only_once() {
        let (mut one, mut two) = acquainted();
        let datagram = one.seal(at(2), b"news").unwrap();
        assert_eq!(two.open(at(1), &datagram), gossip("news"));
        // What answers it needs no introduction.
        let answer = two.seal(at(1), b"more").unwrap();
        assert_eq!(one.open(at(2), &answer), gossip("more"));
        for from in [1, 3] {
            assert_eq!(two.open(at(from), &datagram), Opened::Nothing);
        }
        assert_eq!((one.refused.datagrams(), two.refused.datagrams()), (0, 2));
    }

    #[test]
    fn datagrams_may_overtake_each_other_but_not_by_far() {
        let (mut one, mut two) = acquainted();
        let sent: Vec<_> = (0..300)
            .map(|n| one.seal(at(2), format!("{n}").as_bytes()).unwrap())
            .collect();
        assert_eq!(two.open(at(1), &sent[200]), gossip("200"));
        assert_eq!(two.open(at(1), &sent[199]), gossip("199"));
        assert_eq!(two.open(at(1), &sent[73]), gossip("73"));
        assert_eq!(two.open(at(1), &sent[72]), Opened::Nothing);
        assert_eq!(two.open(at(1), &sent[199]), Opened::Nothing);
        assert_eq!(two.open(at(1), &sent[299]), gossip("299"));
        assert_eq!(two.open(at(1), &sent[200]), Opened::Nothing);
        assert_eq!(two.open(at(1), &sent[201]), gossip("201"));
    }

    #[test]
    fn what_was_for_an_earlier_process_means_nothing_to_its_successor() {
        let (mut one, mut two) = acquainted();
        let recorded = one.seal(at(2), b"old").unwrap();
        assert_eq!(two.open(at(1), &recorded), gossip("old"));
        let mut restarted = sealer(2);
        let outcome = restarted.open(at(1), &recorded);
        assert!(matches!(outcome, Opened::Reply(_)), "{outcome:?}");
        // The reply is for the process that had sent it, and for no other.
        let Opened::Reply(reply) = outcome else {
            return;
        };
        let mut other = sealer(1);
        assert_eq!(other.open(at(2), &reply), Opened::Nothing);
        assert!(other.known.is_empty());
        assert_eq!(one.open(at(2), &reply), Opened::Nothing);
        let fresh = one.seal(at(2), b"new").unwrap();
        assert_eq!(restarted.open(at(1), &fresh), gossip("new"));
    }

    #[test]
    fn a_datagram_that_is_changed_cut_or_forged_changes_nothing() {
        let (mut one, mut two) = acquainted();
        let datagram = one.seal(at(2), b"news").unwrap();
        let (known, refused) = (two.known.clone(), two.refused.datagrams());
        let mut count = 0;
        let mut drop = |two: &mut Sealer, bytes: &[u8]| {
            assert_eq!(two.open(at(9), bytes), Opened::Nothing, "{bytes:?}");
            count += 1;
            assert_eq!(two.refused.datagrams(), refused + count);
        };
        for at in 0..datagram.len() {
            drop(&mut two, &datagram[..at]);
            for bit in 0..8 {
                let mut changed = datagram.clone();
                changed[at] ^= 1 << bit;
                drop(&mut two, &changed);
            }
        }
        let mut longer = datagram.clone();
        longer.push(0);
        drop(&mut two, &longer);
        let other_key = Zeroizing::new([8; 32]);
        let mut stranger = Sealer::new(&other_key, NodeId(1), Refused::default());
        stranger.session = one.session;
        stranger.known.insert(at(2), two.session);
        stranger.number = 1000;
        let forged = stranger.seal(at(2), b"lies").unwrap();
        drop(&mut two, &forged);
        // Its own, thrown back at it.
        let own = two.seal(at(1), b"mine").unwrap();
        drop(&mut two, &own);
        assert_eq!(two.known, known);
        assert_eq!(two.open(at(1), &datagram), gossip("news"));
    }

    #[test]
    fn what_udp_does_not_carry_is_not_sealed() {
        let mut one = sealer(1);
        let most = DATAGRAM_BYTES - CONTENT_AT - TAG_BYTES;
        assert_eq!(
            one.seal(at(2), &vec![0; most]).unwrap().len(),
            DATAGRAM_BYTES
        );
        assert_eq!(one.seal(at(2), &vec![0; most + 1]), None);
    }

    #[test]
    fn every_message_of_chitchat_fits_and_only_the_longest_are_split() {
        let (mut one, mut two) = acquainted();
        let most = DATAGRAM_BYTES - CONTENT_AT - TAG_BYTES;
        // chitchat 0.11 leaves three bytes of its header out of its own limit.
        for (length, count) in [(most, 1), (most + 1, 2), (DATAGRAM_BYTES + 3, 2)] {
            let message: Vec<u8> = (0..=250).cycle().take(length).collect();
            let sent = one.datagrams(at(2), &message).unwrap();
            assert_eq!(sent.len(), count);
            assert!(sent.iter().all(|sent| sent.len() <= DATAGRAM_BYTES));
            let mut opened: Vec<_> = sent.iter().map(|sent| two.open(at(1), sent)).collect();
            opened.retain(|opened| *opened != Opened::Nothing);
            assert!(opened == [Opened::Gossip(message)], "{length} bytes");
        }
    }

    #[test]
    fn halves_are_joined_in_either_order_once_and_never_across_messages() {
        let (mut one, mut two) = acquainted();
        let message = |mark: u8| [vec![mark], vec![0; DATAGRAM_BYTES]].concat();
        let [a, b, c] = [1, 2, 3].map(|mark| one.datagrams(at(2), &message(mark)).unwrap());
        // The next process of the same node uses the same numbers.
        let mut restarted = sealer(1);
        restarted.known.insert(at(2), two.session);
        restarted.number = one.number - 2;
        let d = restarted.datagrams(at(2), &message(4)).unwrap();
        for half in [&a[1], &b[0], &d[0], &c[1]] {
            assert!(two.open(at(1), half) == Opened::Nothing);
        }
        assert!(two.open(at(1), &c[0]) == Opened::Gossip(message(3)));
        for replayed in &c {
            assert!(two.open(at(1), replayed) == Opened::Nothing);
        }
        assert_eq!(two.refused.datagrams(), 2);
    }
}
