//! Macros for defining messages: one line per field, in wire order, with Kafka's field names.

/// Defines a module of message structs.
///
/// A field is written `name: Type`, optionally followed by a version range (`[since 1]` or `[since 0 until
/// 1]`) and by `= default` if the default differs from Rust's. In a version outside its range, a field is not
/// encoded and decodes to its default.
macro_rules! structures {
    ($module:ident {$(
        $name:ident {$(
            $field:ident: $kind:ty $([since $since:literal $(until $until:literal)?])? $(= $default:expr)?,
        )*}
    )*}) => {
        #[allow(missing_docs, reason = "Kafka's protocol guide describes every field")]
        pub mod $module {
            use $crate::messages::notation::prelude::*;
            $(
                #[derive(Debug, Clone, PartialEq)]
                pub struct $name {
                    $(pub $field: $kind,)*
                }

                impl Default for $name {
                    fn default() -> Self {
                        Self { $($field: or_default!($($default)?),)* }
                    }
                }

                impl $name {
                    /// Returns the encoded length in bytes, for a flexible version.
                    pub fn encoded_len(&self, version: i16) -> usize {
                        Output::measure(self, version)
                    }
                }

                impl Wire for $name {
                    const KIND: WireType = WireType::Structure(&[$(
                        field(stringify!($field), <$kind as Wire>::KIND)
                            .nullable_if(<$kind as Wire>::IS_NULLABLE)
                            $(.since($since) $(.until($until))?)?,
                    )*]);

                    fn read(&mut self, input: &mut Input) -> Result<(), WireError> {
                        $(if is_in!(input.version $(, $since $(, $until)?)?) {
                            Wire::read(&mut self.$field, input)?;
                        })*
                        input.skip_tagged_fields()
                    }

                    fn write(&self, output: &mut Output) {
                        $(if is_in!(output.version $(, $since $(, $until)?)?) {
                            Wire::write(&self.$field, output);
                        })*
                        output.no_tagged_fields();
                    }
                }
            )*
        }
    };
}
pub(super) use structures;

macro_rules! or_default {
    () => {
        Default::default()
    };
    ($default:expr) => {
        $default
    };
}
pub(super) use or_default;

macro_rules! is_in {
    ($version:expr) => {
        true
    };
    ($version:expr, $since:literal) => {
        $version >= $since
    };
    ($version:expr, $since:literal, $until:literal) => {
        ($since..=$until).contains(&$version)
    };
}
pub(super) use is_in;

/// Imports for the modules that `structures!` generates.
pub(super) mod prelude {
    pub(crate) use kafka_protocol::protocol::StrBytes;
    pub(crate) use uuid::Uuid;

    pub(in crate::messages) use super::{is_in, or_default};
    pub(crate) use crate::legacy::WireError;
    pub(crate) use crate::messages::wire::{Input, Output, RecordPieces, Wire};
    pub(crate) use crate::shape::{WireType, field};
}
