//! Whether a value satisfies a schema, before it is written as a record. `format`, `unevaluatedProperties` and
//! `unevaluatedItems` are not checked.

use std::collections::HashSet;

use super::rules::BOUNDS;
use super::{Additional, Combination, Id, Kind, Schema, Typed};
use crate::Error;
use crate::decimal::Decimal;
use crate::json::Json;
use crate::limits::{Budget, shorten};
use crate::misfit::{Misfit, list};

impl Schema {
    pub fn encode(&self, value: &Json, out: &mut Vec<u8>) -> Result<(), Error> {
        Validator { schema: self, budget: Budget::new() }.check(self.root, value, 0)?;
        out.extend(value.to_line().bytes());
        Ok(())
    }
}

struct Validator<'a> {
    schema: &'a Schema,
    budget: Budget,
}

fn demand(holds: bool, expected: impl FnOnce() -> String, value: &Json) -> Result<(), Misfit> {
    if holds { Ok(()) } else { Err(Misfit::expected(&expected(), value)) }
}

impl Validator<'_> {
    fn check(&mut self, id: Id, value: &Json, depth: usize) -> Result<(), Misfit> {
        self.budget.descend(depth)?;
        let depth = depth + 1;
        match &self.schema.get(id).kind {
            Kind::Anything => Ok(()),
            Kind::Nothing => Err(Misfit::expected("no value", value)),
            Kind::Ref(target) => self.check(*target, value, depth),
            Kind::Typed(typed) => self.check_typed(typed, value, depth),
            Kind::Enum(values) => {
                let expected = || format!("one of {}", list(values.iter().map(String::as_str)));
                demand(values.contains(&self.identify(value)?), expected, value)
            }
            Kind::Const(only) => demand(*only == self.identify(value)?, || shorten(only, 100), value),
            Kind::Not(excluded) => {
                let is_excluded = self.attempt(*excluded, value, depth)?.is_none();
                demand(!is_excluded, || "a value that \"not\" does not exclude".to_owned(), value)
            }
            Kind::Conditional { test: None, .. } => Ok(()),
            Kind::Conditional { test: Some(test), then, otherwise } => {
                let branch = if self.attempt(*test, value, depth)?.is_none() { then } else { otherwise };
                branch.map_or(Ok(()), |branch| self.check(branch, value, depth))
            }
            Kind::Combined { how: Combination::All, parts, .. } => {
                parts.iter().try_for_each(|part| self.check(*part, value, depth))
            }
            Kind::Combined { how, parts, .. } => self.check_alternatives(*how, parts, value, depth),
        }
    }

    fn identify(&mut self, value: &Json) -> Result<String, Error> {
        let identity = value.to_identity();
        self.budget.spend(identity.len() / 32)?;
        Ok(identity)
    }

    /// Why `value` does not fit, where that need not be the end.
    fn attempt(&mut self, id: Id, value: &Json, depth: usize) -> Result<Option<Misfit>, Misfit> {
        match self.check(id, value, depth) {
            Err(misfit) if self.budget.is_spent() => Err(misfit),
            result => Ok(result.err()),
        }
    }

    fn check_alternatives(
        &mut self,
        how: Combination,
        parts: &[Id],
        value: &Json,
        depth: usize,
    ) -> Result<(), Misfit> {
        let (mut fitting, mut closest) = (0, None::<((usize, bool), Misfit)>);
        for part in parts {
            let Some(misfit) = self.attempt(*part, value, depth)? else {
                fitting += 1;
                continue;
            };
            let has_its_type =
                matches!(&self.schema.get(*part).kind, Kind::Typed(typed) if typed.name == name_type(value));
            let is_null = matches!(&self.schema.get(*part).kind, Kind::Typed(typed) if typed.name == "null");
            let closeness = (misfit.reach() + usize::from(has_its_type), !is_null);
            if closest.as_ref().is_none_or(|(best, _)| closeness > *best) {
                closest = Some((closeness, misfit));
            }
        }
        match (fitting, closest) {
            (0, Some((_, misfit))) => Err(misfit),
            (1, _) => Ok(()),
            (2.., _) if how == Combination::Any => Ok(()),
            _ => Err(Misfit::new(format!("it satisfies {fitting} schemas of {}, not one", how.keyword()))),
        }
    }

    fn check_typed(&mut self, typed: &Typed, value: &Json, depth: usize) -> Result<(), Misfit> {
        if typed.name != name_type(value) || (typed.is_integer && value.as_integer().is_none()) {
            let name = if typed.is_integer { "integer" } else { typed.name };
            return demand(!typed.is_demanded, || format!("the type {name}"), value);
        }
        let mut contained = None;
        let measure = match value {
            Json::Object(members) => self.check_object(typed, members, depth).map(|()| members.len())?,
            Json::Array(items) => {
                contained = self.check_array(typed, items, depth)?;
                items.len()
            }
            Json::String(text) => {
                if let Some(pattern) = &typed.pattern {
                    let holds = pattern.is_found_in(text, &mut self.budget)?.unwrap_or(true);
                    demand(
                        holds,
                        || format!("a string that matches {}", shorten(&pattern.text, 100)),
                        value,
                    )?;
                }
                text.chars().count()
            }
            _ => 0,
        };
        check_limits(typed, value, measure, contained)
    }

    fn check_object(
        &mut self,
        typed: &Typed,
        members: &[(String, Json)],
        depth: usize,
    ) -> Result<(), Misfit> {
        self.budget.spend(members.len() + typed.required.len())?;
        let present: HashSet<_> = members.iter().map(|(name, _)| name).collect();
        for (name, member) in members {
            let mut schemas = Vec::from_iter(typed.properties.get(name).copied());
            for (pattern, id) in &typed.pattern_properties {
                schemas.extend(pattern.is_found_in(name, &mut self.budget)?.unwrap_or(false).then_some(*id));
            }
            match typed.additional {
                Additional::Forbidden if schemas.is_empty() => {
                    return Err(Misfit::unknown_field(name, typed.properties.keys().map(String::as_str)));
                }
                Additional::Fitting(id) if schemas.is_empty() => schemas.push(id),
                _ => {}
            }
            for id in schemas {
                self.check(id, member, depth).map_err(|misfit| misfit.in_field(name))?;
            }
            if let Some(id) = typed.property_names {
                self.check(id, &Json::text(name), depth).map_err(|misfit| misfit.in_field(name))?;
            }
        }
        let dependent = members.iter().filter_map(|(name, _)| typed.dependent_required.get(name)).flatten();
        if let Some(name) = typed.required.iter().chain(dependent).find(|name| !present.contains(name)) {
            return Err(Misfit::missing_field(name));
        }
        let mut implied = members.iter().filter_map(|(name, _)| typed.dependent_schemas.get(name)).peekable();
        if implied.peek().is_some() {
            let whole = Json::Object(members.to_vec());
            self.identify(&whole)?;
            implied.try_for_each(|id| self.check(*id, &whole, depth))?;
        }
        Ok(())
    }

    /// Returns how many items satisfy `contains`.
    fn check_array(&mut self, typed: &Typed, items: &[Json], depth: usize) -> Result<Option<usize>, Misfit> {
        let (mut contained, mut seen) = (0, HashSet::new());
        for (index, item) in items.iter().enumerate() {
            let result = match (typed.first_items.get(index).copied().or(typed.every_item), typed.additional)
            {
                (Some(id), _) | (None, Additional::Fitting(id)) => self.check(id, item, depth),
                (None, Additional::Forbidden) => Err(Misfit::expected("no more items", item)),
                (None, Additional::Allowed) => Ok(()),
            };
            result.map_err(|misfit| misfit.in_item(index))?;
            if typed.limit("uniqueItems") == Some(&Json::Bool(true)) && !seen.insert(self.identify(item)?) {
                return Err(Misfit::new("the array has this item already".to_owned()).in_item(index));
            }
            if let Some(id) = typed.contains {
                contained += usize::from(self.attempt(id, item, depth)?.is_none());
            }
        }
        if typed.contains.is_some() && contained == 0 && typed.limit("minContains").is_none() {
            return Err(Misfit::new("no item satisfies \"contains\"".to_owned()));
        }
        Ok(typed.contains.map(|_| contained))
    }
}

/// `count` is that of the characters, items or properties.
fn check_limits(typed: &Typed, value: &Json, count: usize, contained: Option<usize>) -> Result<(), Misfit> {
    let as_float = |count: usize| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
    for bound in &BOUNDS {
        let Some(limit) = typed.limit(bound.keyword).and_then(Json::as_f64) else { continue };
        let measure = match bound.keyword {
            "minContains" | "maxContains" => contained.map(as_float),
            _ => value.as_f64().or(Some(as_float(count))),
        };
        // Draft 4 has a flag beside the bound.
        let flag = if bound.is_upper { "exclusiveMaximum" } else { "exclusiveMinimum" };
        let is_exclusive = bound.keyword == flag || typed.limit(flag) == Some(&Json::Bool(true));
        let holds = measure.is_none_or(|measure| {
            if measure == limit { !is_exclusive } else { (measure < limit) == bound.is_upper }
        });
        demand(holds, || format!("a value within \"{}\": {limit}", bound.keyword), value)?;
    }
    if let Some(divisor) = typed.limit("multipleOf").and_then(Json::as_digits) {
        let numbers = value.as_digits().and_then(Decimal::parse).zip(Decimal::parse(divisor));
        let holds = numbers.is_some_and(|(number, divisor)| number.is_multiple_of(&divisor));
        demand(holds, || format!("a multiple of {}", shorten(divisor, 60)), value)?;
    }
    Ok(())
}

fn name_type(value: &Json) -> &'static str {
    match value {
        Json::Null => "null",
        Json::Bool(_) => "boolean",
        Json::Number(_) => "number",
        Json::String(_) => "string",
        Json::Array(_) => "array",
        Json::Object(_) => "object",
    }
}
