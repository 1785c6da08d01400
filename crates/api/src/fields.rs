//! Struct literals for `#[non_exhaustive]` types, which Rust allows only in the crate that defines them.

/// Derives a hidden twin `NAMEFields` that converts to `NAME`. The server builds responses from twins, so the compiler
/// still reports a field that it forgot.
macro_rules! Fields {
    ($(#[$_meta:meta])* pub struct $name:ident {
        $($(#[$_field_meta:meta])* pub $field:ident: $type:ty,)+
    }) => {
        pastey::paste! {
            #[doc(hidden)]
            pub struct [<$name Fields>] {
                $(pub $field: $type,)+
            }

            #[doc(hidden)]
            impl From<[<$name Fields>]> for $name {
                fn from(fields: [<$name Fields>]) -> Self {
                    Self { $($field: fields.$field,)+ }
                }
            }
        }
    };
}

pub(crate) use Fields;
pub(crate) use macro_rules_attribute::macro_rules_derive;
