//! The notation that the tables of shapes are written in: one line a field, in the order of the
//! wire, with Kafka's names and version ranges (Kafka's `*Request.json`).

/// An API's request body.
#[derive(Debug)]
pub struct Shape {
    /// The first version with compact lengths and tagged fields (KIP-482).
    pub(super) flexible_since: i16,
    pub(super) fields: &'static [Field],
}

/// A field of a request or of a structure in it.
#[derive(Debug, Clone, Copy)]
pub struct Field {
    pub(super) name: &'static str,
    pub(super) kind: WireType,
    since: i16,
    until: i16,
    nullable_since: i16,
    pub(super) tag: Option<u32>,
}

/// What a field looks like on the wire.
#[derive(Debug, Clone, Copy)]
pub enum WireType {
    /// As many bytes as it says.
    Fixed(usize),
    /// A 16-bit length, or a compact one, and UTF-8.
    Text,
    /// A 32-bit length, or a compact one, and anything: bytes and records.
    Blob,
    /// A 32-bit count, or a compact one, and that many plain values.
    ArrayOf(&'static WireType),
    /// A 32-bit count, or a compact one, and that many structures.
    Array(&'static [Field]),
    /// Fields in order, then in flexible versions the tagged ones.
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
    /// Of a request that is a structure.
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

    /// A field that comes among the tagged ones, if at all.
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
