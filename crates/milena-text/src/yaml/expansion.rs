//! Measures the memory that YAML aliases expand to. It uses the parser that deserializes the text afterwards,
//! so that both see the same nodes.

use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use crate::yaml::Budget;

/// Estimated bytes per node in a tree of values, without the text of a string.
const NODE_BYTES: usize = 64;
/// Estimated further bytes per mapping, for the first node of its B-tree.
const MAPPING_BYTES: usize = 640;

/// Visits every node of every document, following aliases, until the budget is used up.
pub(crate) fn check(text: &str, budget: &mut Budget) -> Result<(), serde_yaml::Error> {
    for document in serde_yaml::Deserializer::from_str(text) {
        Meter { budget, tree: 0 }.deserialize(document)?;
    }
    Ok(())
}

struct Meter<'a> {
    budget: &'a mut Budget,
    /// Estimated bytes of the current document's tree.
    tree: usize,
}

impl Meter<'_> {
    fn add_node<E: Error>(&mut self, text_bytes: usize) -> Result<(), E> {
        self.tree += NODE_BYTES + text_bytes;
        self.budget.content += NODE_BYTES + text_bytes;
        if self.tree.max(self.budget.content) > self.budget.limit {
            return Err(E::custom(format_args!(
                "aliases expand the file to more than the memory limit of {} MiB for YAML; use fewer or smaller aliases",
                self.budget.limit >> 20
            )));
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for &mut Meter<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

macro_rules! visit_scalars {
    ($($method:ident($($value:ty)?)),*) => {$(
        fn $method<E: Error>(self $(, _: $value)?) -> Result<(), E> {
            self.add_node(0)
        }
    )*};
}

impl<'de> Visitor<'de> for &mut Meter<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any YAML node")
    }

    visit_scalars! {
        visit_unit(), visit_none(), visit_bool(bool), visit_f64(f64),
        visit_i64(i64), visit_u64(u64), visit_i128(i128), visit_u128(u128)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.add_node(text.len())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        self.add_node::<A::Error>(0)?;
        while items.next_element_seed(&mut *self)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        self.tree += MAPPING_BYTES;
        self.add_node::<A::Error>(0)?;
        while entries.next_key_seed(&mut *self)?.is_some() {
            entries.next_value_seed(&mut *self)?;
        }
        Ok(())
    }

    /// Visits a node with a tag such as `!name`.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<(), A::Error> {
        let ((), value) = tagged.variant_seed(&mut *self)?;
        value.newtype_variant_seed(self)
    }
}
