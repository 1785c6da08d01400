//! Translates the cron dialects of other services into five fields, and refuses what a parser would misread.

const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

/// The expression as five fields or a name such as `@daily`, and the time zone that it names.
///
/// # Errors
///
/// Why it has no such form, and what to write instead.
pub fn translate(text: &str) -> Result<(String, Option<&str>), String> {
    let text = text.trim();
    let (zone, text) = match strip(text, "CRON_TZ=")
        .or(strip(text, "TZ="))
        .and_then(|rest| rest.split_once(char::is_whitespace))
    {
        Some((zone, rest)) => (Some(zone), rest.trim()),
        None => (None, text),
    };
    let call = |name| strip(text, name)?.strip_suffix(')');
    if let Some(interval) = call("rate(").or(strip(text, "@every ")) {
        return Err(format!("for an interval, use every {:?}", interval.trim()));
    }
    if let Some(time) = call("at(") {
        return Err(format!(
            "for a single time, write a record with the header deliver-at: {time}"
        ));
    }
    let wrapped = call("cron(");
    let fields = Vec::from_iter(wrapped.unwrap_or(text).split_whitespace());
    let is_year = |field: &str| field.bytes().take_while(u8::is_ascii_digit).count() == 4;
    let five = match fields[..] {
        [name] if name.starts_with('@') => name.to_owned(),
        [_, _, _, _, _] => fields.join(" "),
        [_, _, _, _, _, rest, ..] if rest.starts_with(['#', '/', '.']) => {
            return Err(format!(
                "remove the command or comment after {:?}",
                fields[..5].join(" ")
            ));
        }
        // EventBridge needs a `?` in a place where Spring allows none.
        [_, _, day, _, weekday, year]
            if wrapped.is_some() || day == "?" || weekday == "?" || is_year(year) =>
        {
            without_year(
                format!("{} {}", fields[..4].join(" "), from_sunday(weekday)?),
                year,
            )?
        }
        [second, _, _, day, _, weekday] => {
            without_second(spring(&fields[1..5].join(" "), day, weekday)?, second)?
        }
        // Quartz.
        [second, _, _, _, _, weekday, year] => {
            let five = format!("{} {}", fields[1..5].join(" "), from_sunday(weekday)?);
            without_second(without_year(five, year)?, second)?
        }
        _ => {
            return Err(format!(
                "it needs five fields (minute, hour, day, month, weekday) and has {}",
                fields.len()
            ));
        }
    };
    check_entries(&five)?;
    Ok((five, zone))
}

/// The five fields with `*` for a day or weekday that restricts nothing, such as `*/1`. Otherwise it would match
/// every day, whatever the other one says.
pub fn with_plain_wildcards(five: &str) -> String {
    let fields = five
        .split_whitespace()
        .enumerate()
        .map(|(index, field)| match index {
            2 | 4 if is_wildcard(field) => "*",
            4 if field == "0/1" => "*",
            _ => field,
        });
    Vec::from_iter(fields).join(" ")
}

/// A list that also has other entries is left to the parser, which validates them.
fn is_wildcard(field: &str) -> bool {
    let (start, step) = field.split_once('/').unwrap_or((field, ""));
    matches!(field, "*" | "?") || (matches!(start, "*" | "?" | "" | "1") && step.parse() == Ok(1))
}

fn strip<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    let (start, rest) = text.split_at_checked(prefix.len())?;
    start.eq_ignore_ascii_case(prefix).then_some(rest)
}

fn without_year(five: String, year: &str) -> Result<String, String> {
    match year {
        "*" | "?" | "*/1" => Ok(five),
        _ => Err(format!(
            "a schedule cannot be limited to a year; without the year, it is {five:?}"
        )),
    }
}

fn without_second(five: String, second: &str) -> Result<String, String> {
    let step = second
        .split_once('/')
        .map(|(_, step)| step)
        .or((second == "*").then_some("1"));
    match step {
        _ if second.parse() == Ok(0) => Ok(five),
        Some(step) if five.split(' ').all(is_wildcard) => {
            Err(format!("for seconds, use every \"{step}s\""))
        }
        _ => Err(format!(
            "the first field is seconds, and must be 0; without it, the expression is {five:?}"
        )),
    }
}

/// Names the weekdays of EventBridge and Quartz, which count from 1 for Sunday.
fn from_sunday(field: &str) -> Result<String, String> {
    let name = |day: &str| match day.parse::<usize>() {
        Ok(number @ 1..=7) => Ok(WEEKDAYS[number - 1].to_owned()),
        Ok(_) => Err(format!(
            "with a year, weekdays are 1 (SUN) to 7 (SAT), not {day}"
        )),
        Err(_) => Ok(day.to_owned()),
    };
    let entries = field.split(',').map(|entry| {
        let (days, rest) = entry.split_at(entry.find(['/', '#', 'L', 'l']).unwrap_or(entry.len()));
        Ok(match days.split_once('-') {
            Some((first, last)) => format!("{}-{}{rest}", name(first)?, name(last)?),
            None if entry.eq_ignore_ascii_case("L") => "SAT".to_owned(),
            None if rest.starts_with('/') && days != "*" => format!("{}-SAT{rest}", name(days)?),
            None => name(days)? + rest,
        })
    });
    Ok(entries.collect::<Result<Vec<_>, String>>()?.join(","))
}

/// The five fields of a Spring expression. With a `?` it may also be from Quartz.
fn spring(four: &str, day: &str, weekday: &str) -> Result<String, String> {
    if is_wildcard(weekday) {
        return Ok(format!("{four} *"));
    }
    // Spring's week runs from Monday to Sunday.
    let own = weekday.replace("*/", "1-7/");
    match from_sunday(weekday) {
        Ok(quartz) if day == "?" && quartz != own => Err(format!(
            "Spring and Quartz number weekdays differently: write \"{four} {own}\" for Spring, or \"{four} {quartz}\" for Quartz"
        )),
        _ if is_wildcard(day) => Ok(format!("{four} {own}")),
        // In Spring both must match, which `+` says.
        _ => Ok(format!("{four} +{own}")),
    }
}

/// Refuses the entries of which a part would have no effect, or an unexpected one.
fn check_entries(five: &str) -> Result<(), String> {
    let fields = [
        ("minute", 60, "m"),
        ("hour", 24, "h"),
        ("day", 31, "d"),
        ("month", 12, ""),
        ("weekday", 7, "d"),
    ];
    for (field, (name, values, unit)) in five.split(' ').zip(fields) {
        for entry in field.split(',') {
            if entry
                .split_once('#')
                .is_some_and(|(_, nth)| 1 < nth.trim_start_matches('0').len())
            {
                return Err(format!(
                    "in the {name} {entry:?}, # takes one of 1 to 5 or L"
                ));
            }
            let Some((start, Ok(step))) = entry
                .split_once('/')
                .map(|(start, step)| (start, step.parse::<usize>()))
            else {
                continue;
            };
            if values < step {
                let hint = match unit {
                    "" => String::new(),
                    _ => format!("; for an interval, use every \"{step}{unit}\""),
                };
                return Err(format!(
                    "the step of the {name} {entry:?} is above {values}, where the field starts over{hint}"
                ));
            }
            let first = start.parse().ok().or(WEEKDAYS
                .iter()
                .position(|day| day.eq_ignore_ascii_case(start)));
            if let ("weekday", Some(first @ 1..7), 2..) = (name, first, step)
                && (7 - first).is_multiple_of(step)
            {
                return Err(format!(
                    "the weekday {entry:?} needs an end: {first}-6/{step} without Sunday, or {first}-7/{step} with it"
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_dialects_keep_their_meaning() {
        for (given, five) in [
            ("0 12 * * ? *", "0 12 * * ?"),
            ("cron(0 18 ? * 2-6 *)", "0 18 ? * MON-FRI"),
            ("0 8 ? * 6L,3#2,2/2 *", "0 8 ? * FRIL,TUE#2,MON-SAT/2"),
            ("0 0 9 * * 1-5", "0 9 * * 1-5"),
            ("0 0 9 ? * MON", "0 9 ? * MON"),
            ("0 0 9 13 * FRI", "0 9 13 * +FRI"),
            ("0 15 10 ? * 1 *", "15 10 ? * SUN"),
            ("*/60 */24 * * *", "*/60 */24 * * *"),
        ] {
            assert_eq!(translate(given), Ok((five.into(), None)));
        }
        assert_eq!(
            translate("TZ=Asia/Tokyo @daily"),
            Ok(("@daily".into(), Some("Asia/Tokyo")))
        );
    }

    #[test]
    fn what_has_no_translation_gets_its_equivalent() {
        for (given, hint) in [
            ("rate(5 minutes)", "every \"5 minutes\""),
            ("@every 1h", "every \"1h\""),
            ("at(2027-01-01T00:00:00)", "deliver-at"),
            ("*/10 * * * * *", "every \"10s\""),
            ("30 0 9 * * *", "\"0 9 * * *\""),
            ("0 9 ? * 2 2030", "\"0 9 ? * MON\""),
            ("0 0 9 ? * 2", "\"0 9 ? * MON\" for Quartz"),
            ("*/90 * * * *", "every \"90m\""),
            ("0 0 1 */18 *", "above 12"),
            ("0 0 * * MON/2", "1-6/2"),
            ("0 9 * * * /bin/job", "remove the command"),
            ("0 0 * * 5#2L", "# takes"),
        ] {
            let why = translate(given).unwrap_err();
            assert!(why.contains(hint), "{why}");
        }
    }
}
