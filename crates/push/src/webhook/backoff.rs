//! How long a failed delivery waits.

use std::time::Duration;

use jiff::fmt::rfc2822::DateTimeParser;

use crate::webhook::Settings;
use pilgrimage_core::types::Timestamp;

/// The longest `Retry-After` that is honoured.
pub(crate) const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

/// The delay after the failure of this attempt. `jitter` is random, and adds up to a quarter.
pub(crate) fn delay(settings: &Settings, attempt: u32, jitter: u8) -> Duration {
    let doubled = u64::from(settings.backoff_ms) << attempt.saturating_sub(1).min(32);
    let millis = doubled.min(settings.max_backoff_ms.into());
    Duration::from_millis(millis + millis * u64::from(jitter) / 1024)
}

/// The wait that a `Retry-After` header asks for, in seconds or as a date.
pub(crate) fn retry_after(text: &str, now: Timestamp) -> Option<Duration> {
    let wait = match text.trim().parse::<f64>() {
        Ok(seconds) => {
            Duration::try_from_secs_f64(seconds.clamp(f64::MIN, RETRY_AFTER_MAX.as_secs_f64()))
                .ok()?
        }
        Err(_) => {
            let date = DateTimeParser::new().parse_timestamp(text.trim()).ok()?;
            Duration::from_millis(u64::try_from(date.as_millisecond() - now.0).ok()?)
        }
    };
    Some(wait.min(RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_its_maximum_and_jitter_only_adds() {
        let millis = |attempt, jitter| delay(&Settings::default(), attempt, jitter).as_millis();
        assert_eq!(
            [1, 2, 3, 11, 1000].map(|n| millis(n, 0)),
            [1_000, 2_000, 4_000, 600_000, 600_000]
        );
        assert_eq!(millis(1, u8::MAX), 1_249);
    }

    #[test]
    fn retry_after_is_seconds_or_a_date_and_is_bounded() {
        let seconds = |text| retry_after(text, Timestamp(1_700_000_000_000)).map(|it| it.as_secs());
        assert_eq!(seconds(" 7 "), Some(7));
        assert_eq!(seconds("Tue, 14 Nov 2023 22:14:20 GMT"), Some(60));
        assert_eq!(seconds("18446744073709551615"), Some(3600));
        for text in ["", "-1", "soon", "Mon, 13 Nov 2023 22:14:20 GMT"] {
            assert_eq!(seconds(text), None, "{text}");
        }
    }
}
