//! The values of the settings that decide what consumers are sent.

use std::fmt;
use std::str::FromStr;

/// Which consumers with a `client.rack` a leader sends to a follower in that rack.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum FollowerReads {
    /// Those whose client library is known to return to the leader when the follower fails.
    #[default]
    Auto,
    /// All of them, as Kafka does. Some libraries then wait for minutes when their follower stops.
    All,
    /// None.
    Off,
}

/// The codec for the compressed batches that a Java consumer cannot be sent as they are stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum JavaCodec {
    /// lz4, except on a cluster that was founded before version 0.6.0 and does not have `kafka_fetch_as_stored`.
    #[default]
    Auto,
    /// lz4, which needs a library that the client brings unless it was excluded.
    Lz4,
    /// gzip, which every Java runtime has, but which is slow to make.
    Gzip,
}

macro_rules! names {
    ($kind:ident, $($variant:ident = $name:literal $(| $alias:literal)?),*) => {
        impl fmt::Display for $kind {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self { $(Self::$variant => $name),* })
            }
        }

        impl FromStr for $kind {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                match text.trim().to_ascii_lowercase().as_str() {
                    $($name $(| $alias)? => Ok(Self::$variant),)*
                    _ => Err(format!("{text:?} is not one of {}", [$($name),*].join(", "))),
                }
            }
        }
    };
}

// Helm reads an unquoted `off` as `false`.
names!(
    FollowerReads,
    Auto = "auto",
    All = "all",
    Off = "off" | "false"
);
names!(JavaCodec, Auto = "auto", Lz4 = "lz4", Gzip = "gzip");
