//! The macro that declares messages.

/// Declares structs with their encoding. A field is `name: Type [VERSIONS, null VERSIONS] = DEFAULT`.
///
/// Without versions, a field is in all of them; in others, it is not written and reads as its default. `null` names the
/// versions in which an `Option` may be null, if not all may. In the rest, `None` is written as the empty value.
macro_rules! messages {
    ($(
        $(#[$doc:meta])*
        $name:ident {$(
            $(#[$field_doc:meta])*
            $field:ident: $type:ty $([$versions:pat $(, null $nullable:pat)?])? $(= $default:expr)?,
        )*}
    )*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        #[allow(missing_docs, reason = "the fields have the names and meanings of Kafka's protocol guide")]
        pub struct $name {
            $($(#[$field_doc])* pub $field: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $crate::declare::first!($($default,)? Default::default()),)* }
            }
        }

        impl $crate::field::Field for $name {
            fn read(reader: &mut $crate::reader::Reader) -> Result<Self, $crate::DecodeError> {
                let mut value = Self::default();
                $(if $crate::declare::within!(reader.version $(, $versions)?) {
                    reader.field = concat!(stringify!($name), ".", stringify!($field));
                    value.$field = $crate::field::Field::read(reader)?;
                })*
                reader.field = concat!("the tagged fields of ", stringify!($name));
                reader.skip_tags()?;
                Ok(value)
            }

            fn write(&self, writer: &mut $crate::writer::Writer) {
                $(if $crate::declare::within!(writer.version $(, $versions)?) {
                    writer.field = concat!(stringify!($name), ".", stringify!($field));
                    if $crate::declare::within!(writer.version $($(, $nullable)?)?) {
                        $crate::field::Field::write(&self.$field, writer);
                    } else {
                        $crate::field::Field::write_required(&self.$field, writer);
                    }
                })*
                writer.no_tags();
            }
        }

        #[cfg(test)]
        impl $crate::tests::Sample for $name {
            fn sample(source: &mut $crate::tests::Source, _: &str) -> Self {
                let mut value = Self::default();
                $(if $crate::declare::within!(source.version $(, $versions)?) {
                    source.nullable = $crate::declare::within!(source.version $($(, $nullable)?)?);
                    value.$field = $crate::tests::Sample::sample(source, stringify!($field));
                })*
                value
            }
        }
    )*};
}

macro_rules! first {
    ($first:expr $(, $second:expr)?) => {
        $first
    };
}

macro_rules! within {
    ($version:expr) => {
        true
    };
    ($version:expr, $versions:pat) => {
        matches!($version, $versions)
    };
}

pub(crate) use {first, messages, within};
