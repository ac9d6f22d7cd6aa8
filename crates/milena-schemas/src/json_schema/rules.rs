//! The incompatible changes of a JSON Schema, with Confluent's names.

use crate::compatibility::Rule;

const ADDED: &str = "The keyword at path '{path}' is in the {reader} schema and not in the {writer} schema";
const LOWER: &str = "The limit at path '{path}' is lower in the {reader} schema than in the {writer} schema";
const HIGHER: &str =
    "The limit at path '{path}' is higher in the {reader} schema than in the {writer} schema";
const DIFFERENT: &str =
    "The value at path '{path}' differs between the {reader} schema and the {writer} schema";
const OTHER_TYPE: &str =
    "The type at path '{path}' in the {reader} schema does not accept all values of the {writer} schema";
const FEWER: &str = "The {reader} schema allows fewer values at path '{path}' than the {writer} schema";
const MORE_CONSTRAINTS: &str =
    "The {reader} schema has more constraints at path '{path}' than the {writer} schema";
const NOW_REQUIRED: &str = "The property at path '{path}' is required and has no default in the {reader} schema, but the {writer} schema may omit it";
const ADDED_TO_OPEN: &str = "The {reader} schema restricts the property or item at path '{path}', where the open content \
    model of the {writer} schema allows any value; it can be added only if additional properties or items were forbidden";
const ADDED_UNCOVERED: &str = "The property or item at path '{path}' in the {reader} schema does not accept every value that the \
    partially open content model of the {writer} schema allows there";
const REMOVED_FROM_CLOSED: &str = "The closed content model of the {reader} schema forbids the property or item at path '{path}' of the {writer} schema";
const REMOVED_UNCOVERED: &str = "The partially open content model of the {reader} schema does not accept the property or item \
    at path '{path}' of the {writer} schema";

const fn rule(name: &'static str, sentence: &'static str) -> Rule {
    Rule { name, sentence }
}

/// A keyword that sets a numeric limit, such as `maxLength`, and the incompatibilities to report if the
/// reader schema adds or tightens it.
pub(crate) struct Bound {
    pub keyword: &'static str,
    pub is_upper: bool,
    pub added: Rule,
    pub tightened: Rule,
}

const fn upper(keyword: &'static str, added: &'static str, tightened: &'static str) -> Bound {
    Bound { keyword, is_upper: true, added: rule(added, ADDED), tightened: rule(tightened, LOWER) }
}

const fn lower(keyword: &'static str, added: &'static str, tightened: &'static str) -> Bound {
    Bound { keyword, is_upper: false, added: rule(added, ADDED), tightened: rule(tightened, HIGHER) }
}

pub(crate) const BOUNDS: [Bound; 12] = [
    upper("maxLength", "MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"),
    lower("minLength", "MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"),
    upper("maximum", "MAXIMUM_ADDED", "MAXIMUM_DECREASED"),
    lower("minimum", "MINIMUM_ADDED", "MINIMUM_INCREASED"),
    upper("exclusiveMaximum", "EXCLUSIVE_MAXIMUM_ADDED", "EXCLUSIVE_MAXIMUM_DECREASED"),
    lower("exclusiveMinimum", "EXCLUSIVE_MINIMUM_ADDED", "EXCLUSIVE_MINIMUM_INCREASED"),
    upper("maxProperties", "MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"),
    lower("minProperties", "MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"),
    upper("maxItems", "MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"),
    lower("minItems", "MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"),
    upper("maxContains", "MAX_CONTAINS_ADDED", "MAX_CONTAINS_DECREASED"),
    lower("minContains", "MIN_CONTAINS_ADDED", "MIN_CONTAINS_INCREASED"),
];

/// The keywords and incompatibility names for one kind of content: an object's properties or an array's
/// items. The same compatibility check handles both.
pub(crate) struct ContentRules {
    pub additional: &'static str,
    pub additional_removed: Rule,
    pub additional_narrowed: Rule,
    pub unevaluated: &'static str,
    pub unevaluated_removed: Rule,
    pub unevaluated_narrowed: Rule,
    pub removed_from_closed: Rule,
    pub removed_uncovered: Rule,
    pub added_uncovered: Rule,
}

pub(crate) const PROPERTIES: ContentRules = ContentRules {
    additional: "additionalProperties",
    additional_removed: rule("ADDITIONAL_PROPERTIES_REMOVED", FEWER),
    additional_narrowed: rule("ADDITIONAL_PROPERTIES_NARROWED", FEWER),
    unevaluated: "unevaluatedProperties",
    unevaluated_removed: rule("UNEVALUATED_PROPERTIES_REMOVED", FEWER),
    unevaluated_narrowed: rule("UNEVALUATED_PROPERTIES_NARROWED", FEWER),
    removed_from_closed: rule("PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", REMOVED_FROM_CLOSED),
    removed_uncovered: rule(
        "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
        REMOVED_UNCOVERED,
    ),
    added_uncovered: rule("PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", ADDED_UNCOVERED),
};

pub(crate) const ITEMS: ContentRules = ContentRules {
    additional: "additionalItems",
    additional_removed: rule("ADDITIONAL_ITEMS_REMOVED", FEWER),
    additional_narrowed: rule("ADDITIONAL_ITEMS_NARROWED", FEWER),
    unevaluated: "unevaluatedItems",
    unevaluated_removed: rule("UNEVALUATED_ITEMS_REMOVED", FEWER),
    unevaluated_narrowed: rule("UNEVALUATED_ITEMS_NARROWED", FEWER),
    removed_from_closed: rule("ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL", REMOVED_FROM_CLOSED),
    removed_uncovered: rule("ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", REMOVED_UNCOVERED),
    added_uncovered: rule("ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", ADDED_UNCOVERED),
};

pub(crate) const SCHEMA_ADDED: Rule = rule("SCHEMA_ADDED", ADDED);
pub(crate) const TYPE_CHANGED: Rule = rule("TYPE_CHANGED", OTHER_TYPE);
pub(crate) const TYPE_NARROWED: Rule = rule("TYPE_NARROWED", OTHER_TYPE);
pub(crate) const PATTERN_ADDED: Rule = rule("PATTERN_ADDED", ADDED);
pub(crate) const PATTERN_CHANGED: Rule = rule("PATTERN_CHANGED", DIFFERENT);
pub(crate) const MULTIPLE_ADDED: Rule = rule("MULTIPLE_OF_ADDED", ADDED);
pub(crate) const MULTIPLE_EXPANDED: Rule = rule("MULTIPLE_OF_EXPANDED", HIGHER);
pub(crate) const MULTIPLE_CHANGED: Rule = rule("MULTIPLE_OF_CHANGED", DIFFERENT);
pub(crate) const UNIQUE_ADDED: Rule = rule("UNIQUE_ITEMS_ADDED", ADDED);
pub(crate) const ENUM_NARROWED: Rule = rule("ENUM_ARRAY_NARROWED", FEWER);
pub(crate) const ENUM_CHANGED: Rule = rule("ENUM_ARRAY_CHANGED", DIFFERENT);
pub(crate) const NOT_EXTENDED: Rule = rule("NOT_TYPE_EXTENDED", FEWER);
pub(crate) const COMBINATION_CHANGED: Rule = rule("COMBINED_TYPE_CHANGED", OTHER_TYPE);
pub(crate) const PARTS_CHANGED: Rule = rule("COMBINED_TYPE_SUBSCHEMAS_CHANGED", OTHER_TYPE);
pub(crate) const PRODUCT_EXTENDED: Rule = rule("PRODUCT_TYPE_EXTENDED", MORE_CONSTRAINTS);
pub(crate) const SUM_NARROWED: Rule = rule("SUM_TYPE_NARROWED", FEWER);
pub(crate) const REQUIRED_ADDED: Rule = rule("REQUIRED_ATTRIBUTE_ADDED", NOW_REQUIRED);
pub(crate) const REQUIRED_ADDED_TO_UNOPEN: Rule =
    rule("REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL", NOW_REQUIRED);
pub(crate) const REQUIRED_ADDED_TO_OPEN: Rule =
    rule("REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", NOW_REQUIRED);
pub(crate) const DEFAULTED_ADDED_TO_OPEN: Rule =
    rule("REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL", ADDED_TO_OPEN);
pub(crate) const OPTIONAL_ADDED_TO_OPEN: Rule =
    rule("OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", ADDED_TO_OPEN);
pub(crate) const ITEM_ADDED_TO_OPEN: Rule = rule("ITEM_ADDED_TO_OPEN_CONTENT_MODEL", ADDED_TO_OPEN);
pub(crate) const DEPENDENCY_ADDED: Rule = rule("DEPENDENCY_ARRAY_ADDED", ADDED);
pub(crate) const DEPENDENCY_EXTENDED: Rule = rule("DEPENDENCY_ARRAY_EXTENDED", MORE_CONSTRAINTS);
pub(crate) const DEPENDENCY_CHANGED: Rule = rule("DEPENDENCY_ARRAY_CHANGED", DIFFERENT);
pub(crate) const DEPENDENCY_SCHEMA_ADDED: Rule = rule("DEPENDENCY_SCHEMA_ADDED", ADDED);
