//! When a schedule is due, and which missed times it writes. Pure.

use std::cmp::Ordering;
use std::collections::VecDeque;

use croner::errors::CronError;
use croner::parser::{CronParser, FixedTimeRule};
use croner::{CivilDateTime, Cron, CronDateTime, Resolution, Weekday};
use jiff::ZonedDateTime;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use pilgrimage_api::v1::{MissedTimes, ScheduleSettings};
use pilgrimage_core::types::{self, Code, Timestamp, cron, parse_span};
use pilgrimage_messaging::definitions::Refused;

/// How late a time may be before it counts as missed.
pub(crate) const GRACE_MS: i64 = 5_000;
/// How many due times a forecast has.
const FORECAST: usize = 5;
/// Most missed times that `all` writes.
const CATCH_UP: usize = 1_000;
/// Most missed times that one plan skips, so that a long outage does not block a thread.
const SKIPS: u64 = 10_000;
const EVERY_MS: std::ops::RangeInclusive<i64> = 1_000..=366 * 86_400_000;
const CRON_BYTES: usize = 512;
/// How far ahead a due time is looked for. A leap day may take 40 years to fall on a given weekday.
const SEARCH_YEARS: i32 = 50;

/// A timetable as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Timing {
    EveryMs(i64),
    Cron { expression: String, zone: String },
}

/// A parsed [`Timing`].
pub(crate) enum Timetable {
    EveryMs(i64),
    Cron(Box<Cron>, TimeZone),
    /// Timetables in order, each for the times after the first timestamp and up to the second.
    Sequence(Vec<(Timestamp, Timestamp, Timetable)>),
}

/// What a schedule does next.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// How many missed times get no record, and the last of them.
    pub skipped: Option<(u64, Timestamp)>,
    /// The time after those, if it is to be written now.
    pub due: Option<Timestamp>,
}

fn time_zone(name: &str) -> Result<(&'static str, TimeZone), String> {
    types::time_zone(name).ok_or_else(|| {
        format!("timezone \"{name:.64}\" is unknown: use an IANA name such as Europe/Berlin or UTC")
    })
}

fn parse_cron(expression: &str) -> Result<Cron, String> {
    let invalid = |why: String| format!("cron {expression:?} is not valid: {why}");
    let fields = expression.split_whitespace().count();

    // `0/15` is common outside crontabs.
    let parser = CronParser::builder().sloppy_ranges(true);
    let parser = parser.fixed_time_rule(FixedTimeRule::NoWildcard).build();
    parser
        .parse(&cron::with_plain_wildcards(expression))
        .map_err(|error| match fields {
            1 => invalid("the names are @hourly, @daily, @weekly, @monthly and @yearly".into()),
            _ => invalid(bad_field(&parser, expression).unwrap_or_else(|| error.to_string())),
        })
}

/// Describes the first field that is not valid on its own. The parser's errors name none.
fn bad_field(parser: &CronParser, expression: &str) -> Option<String> {
    let fields = [
        ("minute", "0 to 59"),
        ("hour", "0 to 23"),
        ("day", "1 to 31"),
        ("month", "1 to 12"),
        ("weekday", "0 to 7"),
    ];
    let mut given = expression.split_whitespace().zip(fields).enumerate();
    given.find_map(|(at, (text, (name, range)))| {
        let mut alone = ["*"; 5];
        alone[at] = text;
        parser.parse(&alone.join(" ")).is_err().then(|| {
            format!(
                "the {name} {text:?} needs values from {range}, ascending ranges (22-23,0-2 for 22-2) and steps above 0"
            )
        })
    })
}

fn invalid(field: &'static str, detail: impl Into<String>) -> Refused {
    Refused::new(field, Code::InvalidRequest, detail)
}

impl Timing {
    /// The timing of a request, with one spelling of its spaces and its zone.
    pub(crate) fn of(settings: &ScheduleSettings, now: Timestamp) -> Result<Self, Refused> {
        let one_of = "give exactly one of cron and every";
        match (&settings.cron, &settings.every, &settings.timezone) {
            (Some(cron), None, zone) => {
                let zone = zone.as_deref().map(time_zone).transpose();
                let zone = zone.map_err(|why| invalid("timezone", why))?;
                Self::of_cron(cron, zone.map(|it| it.0), now).map_err(|why| invalid("cron", why))
            }
            (None, Some(every), None) => {
                Self::of_interval(every).map_err(|why| invalid("every", why))
            }
            (None, Some(_), Some(_)) => Err(invalid(
                "timezone",
                "timezone applies only to cron, not to every",
            )),
            (Some(_), Some(_), _) => Err(invalid("every", one_of)),
            (None, None, _) => Err(invalid("cron", one_of)),
        }
    }

    fn of_cron(cron: &str, zone: Option<&str>, now: Timestamp) -> Result<Self, String> {
        if CRON_BYTES < cron.len() || !cron.chars().all(|c| c.is_ascii() || c.is_whitespace()) {
            return Err(format!("cron has at most {CRON_BYTES} ASCII characters"));
        }
        let (expression, named) = cron::translate(cron)
            .map_err(|why| format!("cron {:?} is not valid: {why}", cron.trim()))?;
        let zone = time_zone(zone.or(named).unwrap_or("UTC"))?.0.to_owned();
        if let Some(named) = named.filter(|named| !named.eq_ignore_ascii_case(&zone)) {
            return Err(format!(
                "cron names the zone {named}, but timezone is {zone}"
            ));
        }
        let timing = Self::Cron { expression, zone };
        match timing.parse()?.after(now) {
            Some(_) => Ok(timing),
            None => Err(format!("cron {:?} is never due", cron.trim())),
        }
    }

    fn of_interval(every: &str) -> Result<Self, String> {
        let ms = parse_span(every).and_then(|span| span.as_millis().try_into().ok());
        if let Some(ms) = ms.filter(|ms| EVERY_MS.contains(ms)) {
            return Ok(Self::EveryMs(ms));
        }
        let hint = match types::duration_hint(every) {
            "" => String::new(),
            hint => format!("{hint}, or use cron, such as @monthly"),
        };
        Err(format!(
            "every \"{every:.64}\" is not a duration from 1s to 366d, such as 30s or 1h{hint}"
        ))
    }

    /// The first few due times after `time`, each with the offset that the zone has then.
    pub(crate) fn forecast(&self, time: Timestamp) -> Result<Vec<String>, Refused> {
        let timetable = self.parse().map_err(|why| invalid("cron", why))?;
        let zone = match &timetable {
            Timetable::Cron(_, zone) => zone.clone(),
            _ => TimeZone::UTC,
        };
        let times = std::iter::successors(timetable.after(time), |it| timetable.after(*it));
        let times = times.map_while(|it| jiff::Timestamp::from_millisecond(it.0).ok());
        let shown = times.map(|it| it.display_with_offset(zone.to_offset(it)).to_string());
        Ok(shown.take(FORECAST).collect())
    }

    pub(crate) fn parse(&self) -> Result<Timetable, String> {
        Ok(match self {
            Self::EveryMs(ms) => Timetable::EveryMs(*ms),
            Self::Cron { expression, zone } => {
                Timetable::Cron(Box::new(parse_cron(expression)?), time_zone(zone)?.1)
            }
        })
    }
}

impl Timetable {
    /// The first due time that is later than `time`.
    pub(crate) fn after(&self, time: Timestamp) -> Option<Timestamp> {
        match self {
            Self::EveryMs(ms) => Some(Timestamp((time.0.checked_div_euclid(*ms)? + 1) * ms)),
            Self::Cron(cron, zone) => {
                let second = jiff::Timestamp::from_second(time.0.div_euclid(1000)).ok()?;
                let next = cron
                    .find_next_occurrence(&Local(second.to_zoned_datetime(zone.clone())), false);
                Some(Timestamp(next.ok()?.0.timestamp().as_millisecond()))
            }
            Self::Sequence(parts) => parts.iter().find_map(|(since, until, part)| {
                part.after(time.max(*since)).filter(|next| next <= until)
            }),
        }
    }

    /// The next step at `now`, when all times up to `through` are done.
    pub(crate) fn plan(&self, missed: MissedTimes, through: Timestamp, now: Timestamp) -> Plan {
        let keep = match missed {
            MissedTimes::Skip => 0,
            MissedTimes::All => CATCH_UP,
            _ => 1,
        };
        let (mut plan, mut kept, mut next) =
            (Plan::default(), VecDeque::new(), self.after(through));
        while let Some(time) = next.filter(|time| time.0 + GRACE_MS < now.0) {
            kept.push_back(time);
            if keep < kept.len() {
                let count = plan.skipped.map_or(0, |(count, _)| count) + 1;
                plan.skipped = kept.pop_front().map(|oldest| (count, oldest));
                if count == SKIPS {
                    return plan;
                }
            }
            next = self.after(time);
        }
        plan.due = kept.pop_front().or(next.filter(|time| *time <= now));
        plan
    }
}

/// A time in a zone, for croner, whose own type would search beyond [`SEARCH_YEARS`].
#[derive(Clone)]
struct Local(ZonedDateTime);

impl CronDateTime for Local {
    fn to_civil(&self) -> CivilDateTime {
        let at = &self.0;
        let [month, day, hour, minute, second] =
            [at.month(), at.day(), at.hour(), at.minute(), at.second()].map(|part| part as u32);
        CivilDateTime::new(
            croner::CivilDate::from_parts_unchecked(at.year().into(), month, day),
            croner::CivilTime::from_parts_unchecked(hour, minute, second),
        )
    }

    fn civil_weekday(&self) -> Weekday {
        Weekday::from_days_from_sunday(self.0.weekday().to_sunday_zero_offset() as u32)
    }

    fn resolve_civil(&self, at: CivilDateTime) -> Result<Resolution<Self>, CronError> {
        if i32::from(self.0.year()) + SEARCH_YEARS < at.year() {
            return Err(CronError::TimeSearchLimitExceeded);
        }
        let [month, day, hour, minute, second] =
            [at.month(), at.day(), at.hour(), at.minute(), at.second()].map(|part| part as i8);
        let resolve = || {
            let civil = DateTime::new(at.year() as i16, month, day, hour, minute, second, 0)?;
            let candidates = self.0.time_zone().to_ambiguous_zoned_datetime(civil);
            let (earlier, later) = (candidates.clone().earlier()?, candidates.later()?);
            Ok::<_, jiff::Error>(match (earlier == later, earlier.datetime() == civil) {
                (true, _) => Resolution::Single(Self(earlier)),
                (false, true) => Resolution::Ambiguous(Self(earlier), Self(later)),
                (false, false) => Resolution::Gap,
            })
        };
        resolve().map_err(|_| CronError::InvalidDate)
    }

    fn checked_add_seconds(&self, seconds: i64) -> Option<Self> {
        let moved = self.0.checked_add(jiff::SignedDuration::from_secs(seconds));
        moved.ok().map(Self)
    }

    fn cmp_instant(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}

#[cfg(test)]
mod tests;
