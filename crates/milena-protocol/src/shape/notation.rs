//! Types and helpers for defining the wire layout (shape) of a request: one line per field, in wire order,
//! with the names and version ranges from Kafka's `*Request.json` files.

/// The wire layout of an API's request body.
#[derive(Debug)]
pub(crate) struct Shape {
    /// The first version with compact lengths and tagged fields (KIP-482).
    pub(super) flexible_since: i16,
    pub(super) fields: &'static [Field],
}

/// A field of a request or of a nested structure.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Field {
    pub(super) name: &'static str,
    pub(super) kind: WireType,
    since: i16,
    until: i16,
    nullable_since: i16,
    pub(super) tag: Option<u32>,
}

/// The encoding of a field.
#[derive(Debug, Clone, Copy)]
pub(crate) enum WireType {
    /// A fixed number of bytes.
    Fixed(usize),
    /// A string: a 16-bit or compact length, followed by UTF-8.
    Text,
    /// Bytes or records: a 32-bit or compact length, followed by the data.
    Blob,
    /// An array of primitive values, preceded by a 32-bit or compact count.
    ArrayOf(&'static WireType),
    /// An array of structures, preceded by a 32-bit or compact count.
    Array(&'static [Field]),
    /// A sequence of fields, followed by tagged fields in flexible versions.
    Structure(&'static [Field]),
}

pub(super) const BOOL: WireType = WireType::Fixed(1);
pub(super) const INT8: WireType = WireType::Fixed(1);
pub(super) const INT16: WireType = WireType::Fixed(2);
pub(super) const INT32: WireType = WireType::Fixed(4);
pub(super) const INT64: WireType = WireType::Fixed(8);
pub(super) const FLOAT64: WireType = WireType::Fixed(8);
pub(super) const UUID: WireType = WireType::Fixed(16);
pub(super) const STRING: WireType = WireType::Text;
pub(super) const BYTES: WireType = WireType::Blob;
pub(super) const NEVER: i16 = i16::MAX;

pub(super) const fn shape(flexible_since: i16, fields: &'static [Field]) -> Shape {
    Shape { flexible_since, fields }
}

pub(super) const fn array_of(element: &'static WireType) -> WireType {
    WireType::ArrayOf(element)
}

pub(super) const fn array(fields: &'static [Field]) -> WireType {
    WireType::Array(fields)
}

pub(super) const fn structure(fields: &'static [Field]) -> WireType {
    WireType::Structure(fields)
}

pub(crate) const fn field(name: &'static str, kind: WireType) -> Field {
    Field { name, kind, since: 0, until: NEVER, nullable_since: NEVER, tag: None }
}

impl Shape {
    /// Returns the shape of a request that is described by a [`WireType::Structure`].
    pub(crate) const fn of_structure(flexible_since: i16, request: WireType) -> Shape {
        match request {
            WireType::Structure(fields) => shape(flexible_since, fields),
            _ => shape(flexible_since, &[]),
        }
    }
}

impl Field {
    pub(crate) const fn since(mut self, version: i16) -> Self {
        self.since = version;
        self
    }

    pub(crate) const fn until(mut self, version: i16) -> Self {
        self.until = version;
        self
    }

    pub(super) const fn nullable(self) -> Self {
        self.nullable_since(0)
    }

    pub(crate) const fn nullable_if(self, is_nullable: bool) -> Self {
        if is_nullable { self.nullable() } else { self }
    }

    pub(super) const fn nullable_since(mut self, version: i16) -> Self {
        self.nullable_since = version;
        self
    }

    /// Makes this an optional tagged field.
    pub(super) const fn tagged(mut self, tag: u32) -> Self {
        self.tag = Some(tag);
        self
    }

    pub(super) const fn is_in(&self, version: i16) -> bool {
        self.since <= version && version <= self.until
    }

    pub(super) const fn may_be_null(&self, version: i16) -> bool {
        self.nullable_since <= version
    }
}
