//! Turns the tables into Rust items and into the rows of the reference page.

macro_rules! reasons {
    ($($title:literal { $($($name:ident)* $([$($repeated:ident)+])? => $meaning:literal,)+ })+) => {
        /// The reason of a status condition, of an Event, or of a finding of `milena health`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Reason {
            $($($(#[doc = $meaning] $name,)*)+)+
        }

        impl Reason {
            /// Returns the name that users see.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $($($(Self::$name => stringify!($name),)*)+)+
                }
            }

            /// Returns the reason with this name. A newer release may report names that this release lacks.
            #[must_use]
            pub fn parse(name: &str) -> Option<Self> {
                match name {
                    $($($(stringify!($name) => Some(Self::$name),)*)+)+
                    _ => None,
                }
            }
        }

        pub(crate) const SECTIONS: &[(&str, &[Row])] = &[$(
            ($title, &[$((&[$(stringify!($name),)* $($(Reason::$repeated.as_str(),)+)?], $meaning)),+])
        ),+];
    };
}

macro_rules! condition_types {
    ($($($constant:ident = $name:literal),+ => $meaning:literal,)+) => {
        $($(#[doc = $meaning] pub const $constant: &str = $name;)+)+

        pub(crate) const ROWS: &[Row] = &[$((&[$($constant),+], $meaning)),+];
    };
}
