//! The client connections of all listeners, shared among users.
//!
//! Every connection is accepted, as an *arrival*. Probes and logins need no more. Its first other request *claims* it for
//! a user, and only claims are limited. Once they are all taken, a claim closes the newest connection of the user who
//! has the most, or is refused. A few more connections may be open than can be claimed, so a new one always finds an
//! arrival to close: the oldest of the address that has the most. If that one is new too, it waits a moment first.
//!
//! Readers with browser tokens have further places of their own. Beyond those they claim free ones as one user, who
//! leaves a reserve and displaces nobody. When none is left, a reader takes the newest place of the issuer who has the most.

mod grace;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use futures_util::future::{AbortHandle, AbortRegistration};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use self::grace::Grace;
use super::token_readers::TOKENS;
use super::{Account, Budget, Holder, Share, count};
use pilgrimage_core::types::memory::MemoryPlan;
use pilgrimage_storage::descriptors::Descriptors;

/// All connections are claimed, and no other user has more than the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node has reached its connection limit of {0}; try again shortly")]
pub struct TooManyConnections(usize);

/// Connections in the order of their arrival, by address or by user. No group is empty.
#[derive(Debug)]
struct Groups<K, V>(BTreeMap<K, BTreeMap<u64, V>>);

impl<K: Ord + Clone, V> Groups<K, V> {
    fn insert(&mut self, key: K, id: u64, value: V) {
        self.0.entry(key).or_default().insert(id, value);
    }

    fn remove(&mut self, key: &K, id: u64) -> Option<V> {
        let group = self.0.get_mut(key)?;
        let removed = group.remove(&id);
        if group.is_empty() {
            self.0.remove(key);
        }
        removed
    }

    fn len_of(&self, key: &K) -> usize {
        self.0.get(key).map_or(0, BTreeMap::len)
    }

    /// The key of the largest group, and its oldest and newest connection.
    fn largest(&self) -> Option<(K, u64, u64)> {
        let groups = self.0.iter();
        let (key, group) = groups.max_by_key(|(_, it)| (it.len(), Reverse(it.keys().next())))?;
        Some((
            key.clone(),
            *group.keys().next()?,
            *group.keys().next_back()?,
        ))
    }
}

/// A connection that a request with a browser token has claimed.
#[derive(Debug)]
struct OfToken {
    issuer: Holder,
    abort: AbortHandle,
    /// Otherwise it is among the claimed ones.
    has_own_place: bool,
    _memory: Share,
}

#[derive(Debug)]
struct Lists {
    next_id: u64,
    arrivals: Groups<IpAddr, (AbortHandle, Instant)>,
    grace: Grace,
    claimed: Groups<Holder, (AbortHandle, Share)>,
    of_tokens: BTreeMap<u64, OfToken>,
    /// How many of those have a place of their own. Each of them adds a permit to the sockets.
    own_places: usize,
    by_issuer: Groups<Holder, ()>,
}

impl Lists {
    /// How much longer the arrival that is next to be closed is spared, if at all.
    fn grace_left(&self, now: Instant) -> Option<Duration> {
        let (address, oldest, _) = self.arrivals.largest()?;
        let (_, arrived) = self.arrivals.0.get(&address)?.get(&oldest)?;
        Some(self.grace.left(*arrived, now)).filter(|left| !left.is_zero())
    }

    /// The user who has the most, and that user's newest connection, if `holder` may take its place.
    fn displaceable_by(&self, holder: &Holder) -> Option<(Holder, u64)> {
        let (other, _, newest) = self.claimed.largest()?;
        // With a lead of one, the two would displace each other for ever.
        (self.claimed.len_of(holder) + 1 < self.claimed.len_of(&other)).then_some((other, newest))
    }

    fn remove_of_token(&mut self, id: u64) -> Option<OfToken> {
        let removed = self.of_tokens.remove(&id)?;
        self.by_issuer.remove(&removed.issuer, id);
        Some(removed)
    }

    /// Closes the newest connection of the issuer who has the most, and returns its place for a reader of `issuer`.
    fn displace_for(&mut self, issuer: &Holder) -> Option<Place> {
        let (other, _, newest) = self.by_issuer.largest()?;
        // With a lead of one, the two would displace each other for ever.
        if self.by_issuer.len_of(&other) <= self.by_issuer.len_of(issuer) + 1 {
            return None;
        }
        let displaced = self.remove_of_token(newest)?;
        displaced.abort.abort();
        match displaced.has_own_place {
            true => Some(Place::Own),
            false => Some(Place::Borrowed(self.claimed.remove(&TOKENS, newest)?.1)),
        }
    }
}

/// Where the connection of a reader with a browser token counts.
enum Place {
    Own,
    Borrowed(Share),
}

#[derive(Debug)]
struct Shared {
    claims: Budget,
    /// A permit for each connection that may be open.
    sockets: Arc<Semaphore>,
    most_open: usize,
    most_own_places: usize,
    lists: Mutex<Lists>,
}

impl Shared {
    fn lists(&self) -> MutexGuard<'_, Lists> {
        self.lists.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A node's open client connections. Clones share them.
#[derive(Debug, Clone)]
pub struct Connections(Arc<Shared>);

impl Connections {
    /// Tokens also get the descriptors of clients that the memory limit leaves unused, because they count their own memory.
    pub(super) fn new(account: &Account, plan: MemoryPlan) -> Self {
        let descriptors = Descriptors::of_process(plan);
        let (clients, of_tokens) = (descriptors.clients, descriptors.token_readers);
        // The spare ones take an eighth of the descriptors that stay free.
        let spare = (clients / 24).clamp(4, 256);
        let claims = plan.connections().min(clients);
        Self::with(account, claims, spare, of_tokens + clients - claims)
    }

    fn with(account: &Account, claims: usize, spare: usize, most_own_places: usize) -> Self {
        Self(Arc::new(Shared {
            claims: account.open(count("connections"), claims),
            sockets: Arc::new(Semaphore::new(claims + spare)),
            most_open: claims + spare,
            most_own_places,
            lists: Mutex::new(Lists {
                next_id: 0,
                arrivals: Groups(BTreeMap::new()),
                grace: Grace::default(),
                claimed: Groups(BTreeMap::new()),
                of_tokens: BTreeMap::new(),
                own_places: 0,
                by_issuer: Groups(BTreeMap::new()),
            }),
        }))
    }

    /// Counts a connection that was just accepted, if need be once another has closed for it. Its task must own the slot
    /// and be abortable through the registration.
    pub async fn arrive(&self, from: IpAddr) -> (Slot, AbortRegistration) {
        let shared = self.0.clone();
        let mut socket = shared.sockets.clone().try_acquire_owned().ok();
        if socket.is_none() {
            socket = self.socket_within_grace().await;
        }
        if socket.is_none() {
            self.close_an_arrival();
            socket = shared.sockets.clone().acquire_owned().await.ok();
        }
        let (abort, registration) = AbortHandle::new_pair();
        let mut lists = self.0.lists();
        let id = lists.next_id;
        lists.next_id += 1;
        lists.arrivals.insert(from, id, (abort, Instant::now()));
        let connection = Arc::new(Connection {
            shared,
            id,
            from,
            claim: OnceLock::new(),
        });
        let slot = Slot { connection, socket };
        (slot, registration)
    }

    /// Waits while the arrival that would be closed may just not have been read yet, as in a burst of requests.
    async fn socket_within_grace(&self) -> Option<OwnedSemaphorePermit> {
        let began = Instant::now();
        let left = self.0.lists().grace_left(began)?;
        let socket = timeout(left, self.0.sockets.clone().acquire_owned()).await;
        self.0.lists().grace.count_wait(began, Instant::now());
        socket.ok()?.ok()
    }

    /// If there is none, some connection is closing already.
    fn close_an_arrival(&self) {
        let arrivals = &mut self.0.lists().arrivals;
        if let Some((address, oldest, _)) = arrivals.largest()
            && let Some((abort, _)) = arrivals.remove(&address, oldest)
        {
            tracing::debug!(%address, "connection closed: it was not in use, and the node is at its connection limit");
            abort.abort();
        }
    }

    /// Whether fewer than one of so many `parts` are free, and `holder` has too many to displace others.
    pub fn are_short_for(&self, holder: &Holder, parts: usize) -> bool {
        let claims = &self.0.claims;
        claims.free() < claims.size().div_ceil(parts)
            && self.0.lists().displaceable_by(holder).is_none()
    }

    /// How many are open.
    pub fn open(&self) -> usize {
        let lists = self.0.lists();
        self.0.most_open + lists.own_places - self.0.sockets.available_permits()
    }

    /// How many there can be of readers with browser tokens, if nobody else needs any.
    pub(super) fn most_of_tokens(&self) -> usize {
        self.0.most_own_places + self.0.claims.size()
    }

    /// Closes a quarter of the connections of readers with browser tokens.
    pub(super) fn close_newest_of_tokens(&self) {
        let all = &self.0.lists().of_tokens;
        let newest = all.values().rev().take(all.len().div_ceil(4));
        newest.for_each(|connection| connection.abort.abort());
    }
}

/// Counts as one connection until it is dropped.
#[derive(Debug)]
pub struct Slot {
    connection: Arc<Connection>,
    socket: Option<OwnedSemaphorePermit>,
}

impl Slot {
    /// For its requests, which may outlive it.
    pub fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let connection = &self.connection;
        let mut lists = connection.shared.lists();
        if let Some(of_token) = lists.remove_of_token(connection.id)
            && let Some(socket) = self.socket.take_if(|_| of_token.has_own_place)
        {
            lists.own_places -= 1;
            socket.forget();
        }
        match connection.claim.get() {
            Some((_, holder)) => drop(lists.claimed.remove(holder, connection.id)),
            None => drop(lists.arrivals.remove(&connection.from, connection.id)),
        }
    }
}

/// One client connection.
#[derive(Debug)]
pub struct Connection {
    shared: Arc<Shared>,
    id: u64,
    from: IpAddr,
    /// Its first user. It is set while the lists are locked.
    claim: OnceLock<(Option<String>, Holder)>,
}

impl Connection {
    /// Claims it for `user`, unless an earlier request has claimed it. Returns who pays for this user's requests. `user`
    /// is none on a node without authentication.
    pub fn claim(&self, user: Option<&str>) -> Result<Holder, TooManyConnections> {
        let holder = || user.map_or_else(Holder::default, Holder::user);
        match self.claim.get() {
            Some((first, holder)) if first.as_deref() == user => Ok(holder.clone()),
            Some(_) => Ok(holder()),
            None => self.claim_first(user, holder()),
        }
    }

    fn claim_first(
        &self,
        user: Option<&str>,
        holder: Holder,
    ) -> Result<Holder, TooManyConnections> {
        let (claims, mut lists) = (&self.shared.claims, self.shared.lists());
        if self.claim.get().is_some() {
            return Ok(holder);
        }
        let refusal = TooManyConnections(claims.size());
        let mut displaced = None;
        if claims.size() <= claims.used() {
            displaced = Some(lists.displaceable_by(&holder).ok_or(refusal)?);
        }
        let (abort, _) = lists.arrivals.remove(&self.from, self.id).ok_or(refusal)?;
        if let Some((abort, _)) = displaced.and_then(|(other, id)| lists.claimed.remove(&other, id))
        {
            tracing::debug!("connection closed: its user has the most, and another user needs one");
            abort.abort();
        }
        let share = claims.of(&holder).charge(1);
        lists
            .claimed
            .insert(holder.clone(), self.id, (abort, share));
        let _ = self.claim.set((user.map(str::to_owned), holder.clone()));
        Ok(holder)
    }

    /// Whether a request has claimed it.
    pub fn is_claimed(&self) -> bool {
        self.claim.get().is_some()
    }

    /// Claims it for a reader with a browser token, and keeps `memory` until it closes. None if there is no place.
    pub(super) fn claim_for_token(&self, issuer: &str, memory: Share) -> Option<()> {
        let (shared, mut lists) = (&self.shared, self.shared.lists());
        if self.is_claimed() {
            return Some(());
        }
        let issuer = Holder::user(issuer);
        let abort = lists.arrivals.0.get(&self.from)?.get(&self.id)?.0.clone();
        let place = if lists.own_places < shared.most_own_places {
            lists.own_places += 1;
            shared.sockets.add_permits(1);
            Place::Own
        } else if let Ok(claim) = shared.claims.of(&TOKENS).try_take(1) {
            Place::Borrowed(claim)
        } else {
            lists.displace_for(&issuer)?
        };
        lists.arrivals.remove(&self.from, self.id);
        let has_own_place = matches!(place, Place::Own);
        if let Place::Borrowed(claim) = place {
            (lists.claimed).insert(TOKENS.clone(), self.id, (abort.clone(), claim));
        }
        lists.by_issuer.insert(issuer.clone(), self.id, ());
        let of_token = OfToken {
            issuer,
            abort,
            has_own_place,
            _memory: memory,
        };
        lists.of_tokens.insert(self.id, of_token);
        let name = TOKENS.user_name().map(|name| name.to_string());
        self.claim.set((name, TOKENS.clone())).ok()
    }

    /// Who has claimed it; nobody in particular until then.
    pub fn holder(&self) -> Holder {
        let claim = self.claim.get();
        claim.map(|(_, holder)| holder.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    type Arrived = (Slot, AbortRegistration);

    fn connections(claims: usize, spare: usize) -> Connections {
        Connections::with(&Account::new(MemoryPlan::default()), claims, spare, 3)
    }

    fn arrive(connections: &Connections, host: u8) -> Arrived {
        let arrived = connections.arrive([10, 0, 0, host].into());
        arrived.now_or_never().unwrap()
    }

    fn closed(all: &[Arrived]) -> Vec<usize> {
        let is_closed = |at: &usize| all[*at].1.handle().is_aborted();
        (0..all.len()).filter(is_closed).collect()
    }

    #[test]
    fn one_user_may_have_all_connections_until_another_needs_its_half() {
        let connections = connections(4, 4);
        let all = [(); 8].map(|()| arrive(&connections, 1));
        let users = ["ada", "ada", "ada", "ada", "ada", "bob", "bob", "bob"];
        let claims = all.iter().zip(users);
        let claims = claims.map(|((slot, _), user)| slot.connection().claim(Some(user)).is_ok());
        let expected = [true, true, true, true, false, true, true, false];
        assert_eq!(Vec::from_iter(claims), expected);
        assert_eq!(closed(&all), [2, 3]);
        drop(all);
        assert_eq!((connections.open(), connections.0.claims.used()), (0, 0));
    }

    #[test]
    fn tokens_fill_their_own_places_and_free_ones_and_displace_nobody() {
        let connections = connections(8, 4);
        let mut all = Vec::new();
        let mut claim = |user: Option<&str>| {
            let arrived = arrive(&connections, 1);
            let connection = arrived.0.connection();
            let is_claimed = match user {
                Some(_) => connection.claim(user).is_ok(),
                None => connection
                    .claim_for_token("ada", Share::default())
                    .is_some(),
            };
            is_claimed.then(|| all.push(arrived)).is_some()
        };
        assert_eq!((0..20).filter(|_| claim(None)).count(), 3 + 7);
        assert!(claim(Some("ada")) && claim(Some("ada")) && !claim(None));
        assert_eq!((closed(&all), connections.open()), (vec![9], 12));
        connections.close_newest_of_tokens();
        assert_eq!(closed(&all), [7, 8, 9]);
        drop(all);
        let sockets = connections.0.sockets.available_permits();
        assert_eq!((connections.open(), sockets), (0, 12));
    }

    #[test]
    fn the_pages_of_one_issuer_have_all_places_until_those_of_another_need_their_half() {
        let connections = connections(1, 8);
        let all = [(); 8].map(|()| arrive(&connections, 1));
        let issuers = ["ada", "ada", "ada", "ada", "ada", "bob", "bob", "bob"];
        let claims = all.iter().zip(issuers).map(|((slot, _), issuer)| {
            slot.connection()
                .claim_for_token(issuer, Share::default())
                .is_some()
        });
        let expected = [true, true, true, true, false, true, true, false];
        assert_eq!(Vec::from_iter(claims), expected);
        assert_eq!((closed(&all), connections.open()), (vec![2, 3], 8));
        drop(all);
        let sockets = connections.0.sockets.available_permits();
        assert_eq!(
            (connections.open(), connections.0.claims.used(), sockets),
            (0, 0, 9)
        );
    }

    #[tokio::test]
    async fn a_burst_waits_until_the_connections_before_it_have_been_read() {
        let connections = connections(2, 2);
        let mut all = Vec::from([1; 4].map(|host| arrive(&connections, host)));
        let mut next = connections.arrive([10, 0, 0, 1].into()).boxed();
        assert!((&mut next).now_or_never().is_none());
        all.remove(3);
        assert!(next.now_or_never().is_some());
        assert!(closed(&all).is_empty());
    }

    #[tokio::test]
    async fn a_new_connection_replaces_the_oldest_arrival_of_the_busiest_address() {
        let connections = connections(2, 2);
        let mut all = Vec::from([2, 1, 2, 2].map(|host| arrive(&connections, host)));
        all[0].0.connection().claim(None).unwrap();
        let mut next = connections.arrive([10, 0, 0, 3].into()).boxed();
        while closed(&all).is_empty() {
            assert!(timeout(Duration::from_millis(10), &mut next).await.is_err());
        }
        assert_eq!(closed(&all), [2]);
        all.remove(2);
        assert!(next.now_or_never().is_some());
    }
}
