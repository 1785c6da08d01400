//! Users' byte limits, as Kafka clients read and change them.

use super::Access;
use pilgrimage_core::auth::directory::{self, UserRecord};
use pilgrimage_core::auth::{AuthError, KafkaRates};

fn rates_of(user: &UserRecord) -> KafkaRates {
    let halves = KafkaRates::halves(user.limits.bytes_per_second);
    user.kafka_rates.unwrap_or(halves)
}

impl Access {
    /// The users that have a byte limit, by name.
    pub async fn kafka_rates(&self) -> Vec<(String, KafkaRates)> {
        let directory = self.latest_directory().await;
        let users = directory.users.iter();
        let all = users.map(|(name, (user, _))| (name.clone(), rates_of(user)));
        all.filter(|(_, rates)| rates.total().is_some()).collect()
    }

    /// Replaces a user's rates by what `edit` makes of them, and the byte limit by their sum.
    pub async fn edit_kafka_rates(
        &self,
        name: &str,
        validate_only: bool,
        edit: impl Fn(KafkaRates) -> KafkaRates,
    ) -> Result<(), AuthError> {
        self.edit_directory(|directory| {
            let mut user = directory.user(name)?.clone();
            let rates = edit(rates_of(&user));
            user.limits.bytes_per_second = rates.total();
            user.kafka_rates = rates.total().and(Some(rates));
            let write = (!validate_only).then(|| directory::put(&format!("user/{name}"), &user));
            Ok((Vec::from_iter(write), ()))
        })
        .await
    }
}
