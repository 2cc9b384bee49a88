//! Checks a record against a JSON Schema, within a budget.
//!
//! What cannot be checked passes: a reference that does not resolve, a pattern with a feature such as
//! look-ahead, and most values of `format`. A stored record passes with any format.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use super::keywords::{Draft, as_list, is_schema, members};
use super::numbers::{self, Comparable};
use super::patterns::PatternCache;
use super::references::{Location, Resolver};
use super::{formats, parse_document};
use crate::format::{Budget, Dependency, SchemaError, Validation};
use crate::json::Json;
use crate::payload::{PayloadError, Result, deeper, mismatch};
use crate::typed::{Nesting, Shape};

/// The work for the patterns of one record, which is charged for their worst case.
const PATTERN_STEPS_MAX: usize = 40_000_000;

/// The positions of the members or elements that a schema has described.
type Evaluated = BTreeSet<usize>;

pub(crate) struct Validator {
    root: Json,
    dependencies: Vec<(String, Json)>,
    patterns: RefCell<PatternCache>,
    /// The draft that the author probably meant, if the schema names none.
    default_draft: Draft,
}

impl Validator {
    pub(crate) fn new(
        text: &str,
        dependencies: &[Dependency<'_>],
        budget: &Budget,
    ) -> std::result::Result<Validator, SchemaError> {
        Ok(Validator {
            root: parse_document(text, budget)?,
            dependencies: super::parse_dependencies(dependencies, budget)?,
            patterns: RefCell::default(),
            default_draft: if text.contains(r#""prefixItems""#) {
                Draft::V2020
            } else {
                Draft::V7
            },
        })
    }

    pub(crate) fn pattern_bytes(&self) -> usize {
        self.patterns.borrow().bytes()
    }

    pub(crate) fn shape(&self) -> Result<Shape> {
        let budget = Budget::default();
        let mut resolver = Resolver::new(
            &self.root,
            &self.dependencies,
            self.default_draft,
            Validation::Stored,
            &budget,
        )?;
        let root = resolver.root();
        super::shape::shape(&mut resolver, root, &mut Nesting::new())
    }

    pub(crate) fn check(&self, value: &Json, budget: &Budget) -> Result<()> {
        self.check_as(self.default_draft, false, value, budget)
    }

    /// Checks a record that is about to be written. If the schema names no draft, Java assumes
    /// draft 7 and Python the newest one, so the record must satisfy both.
    pub(crate) fn check_new(&self, value: &Json, budget: &Budget) -> Result<()> {
        self.check_as(self.default_draft, true, value, budget)?;
        if self.default_draft == Draft::V2020 || Draft::of(&self.root).is_some() {
            return Ok(());
        }
        self.check_as(Draft::V2020, true, value, budget)
    }

    fn check_as(
        &self,
        draft: Draft,
        checks_formats: bool,
        value: &Json,
        budget: &Budget,
    ) -> Result<()> {
        let resolver = Resolver::new(
            &self.root,
            &self.dependencies,
            draft,
            Validation::Stored,
            budget,
        )?;
        let root = resolver.root();
        let patterns = &mut self.patterns.borrow_mut();
        Walk {
            resolver,
            patterns,
            budget,
            pattern_budget: Budget::new(PATTERN_STEPS_MAX),
            checks_formats,
            unchecked: 0,
            scope: Vec::new(),
        }
        .check(root, root.json, value)
        .map(drop)
    }
}

fn require(holds: bool, at: Location<'_>, keyword: &str, value: &Json) -> Result<()> {
    match at.get(keyword).filter(|_| !holds) {
        None => Ok(()),
        Some(rule) => Err(mismatch(format_args!(
            "{} violates \"{keyword}\": {}",
            value.summary(),
            rule.summary()
        ))),
    }
}

fn number<'a>(at: Location<'a>, keyword: &str) -> Option<&'a str> {
    match at.get(keyword)? {
        Json::Number(digits) => Some(digits),
        _ => None,
    }
}

fn check_count(at: Location<'_>, [min, max]: [&str; 2], count: usize, value: &Json) -> Result<()> {
    let bound = |keyword| number(at, keyword).map(numbers::approximate);
    require(
        bound(min).is_none_or(|it| count as f64 >= it),
        at,
        min,
        value,
    )?;
    require(
        bound(max).is_none_or(|it| count as f64 <= it),
        at,
        max,
        value,
    )
}

fn check_number(at: Location<'_>, digits: &str, value: &Json) -> Result<()> {
    use std::cmp::Ordering::{Greater, Less};
    for (inclusive, exclusive, side) in [
        ("minimum", "exclusiveMinimum", Greater),
        ("maximum", "exclusiveMaximum", Less),
    ] {
        let order = |keyword| numbers::compare(digits, number(at, keyword)?);
        let may_equal = at.get(exclusive) != Some(&Json::Bool(true));
        require(
            order(inclusive).is_none_or(|it| it == side || (it.is_eq() && may_equal)),
            at,
            inclusive,
            value,
        )?;
        require(
            order(exclusive).is_none_or(|it| it == side),
            at,
            exclusive,
            value,
        )?;
    }
    require(
        number(at, "multipleOf")
            .is_none_or(|it| numbers::is_zero(digits) || numbers::is_multiple(digits, it)),
        at,
        "multipleOf",
        value,
    )
}

fn has_type(value: &Json, name: &Json) -> bool {
    match (name.as_str().unwrap_or_default(), value) {
        ("integer", Json::Number(digits)) => numbers::is_integer(digits),
        pair => matches!(
            pair,
            ("null", Json::Null)
                | ("boolean", Json::Bool(_))
                | ("number", Json::Number(_))
                | ("string", Json::String(_))
                | ("array", Json::Array(_))
                | ("object", Json::Object(_))
        ),
    }
}

struct Walk<'a> {
    resolver: Resolver<'a>,
    patterns: &'a mut PatternCache,
    budget: &'a Budget,
    pattern_budget: Budget,
    checks_formats: bool,
    /// The patterns and formats that were not checked. While this count grows, a match is uncertain, and
    /// must not cause a rejection.
    unchecked: usize,
    /// The schemas that are being evaluated, the outermost first.
    scope: Vec<Location<'a>>,
}

impl<'a> Walk<'a> {
    /// Checks a value against `schema`, which is nested in `parent`.
    fn check(&mut self, parent: Location<'a>, schema: &'a Json, value: &Json) -> Result<Evaluated> {
        let rules = members(Some(schema)).map(|(_, rule)| 1 + rule.steps());
        self.budget.spend(value.steps() + rules.sum::<usize>())?;
        if *schema == Json::Bool(false) {
            return Err(mismatch("the schema does not allow it"));
        }
        deeper(self.scope.len())?;
        let at = self.resolver.enter(parent, schema);
        self.scope.push(at);
        let result = self.keywords(at, value);
        self.scope.pop();
        result
    }

    /// Returns `None` for a mismatch.
    fn attempt(
        &mut self,
        parent: Location<'a>,
        schema: &'a Json,
        value: &Json,
    ) -> Result<Option<Evaluated>> {
        match self.check(parent, schema, value) {
            Err(PayloadError::Mismatch { .. }) => Ok(self.budget.spend(20).map(|()| None)?),
            result => result.map(Some),
        }
    }

    fn keywords(&mut self, at: Location<'a>, value: &Json) -> Result<Evaluated> {
        let mut evaluated = Evaluated::new();
        for keyword in ["$ref", "$dynamicRef", "$recursiveRef"] {
            if let Some(reference) = at.text(keyword)
                && let Some(mut target) = self.resolver.resolve(at, reference)?
            {
                if keyword != "$ref" {
                    target = self
                        .resolver
                        .overriding(target, reference, &self.scope)?
                        .unwrap_or(target);
                }
                evaluated.extend(self.check(target, target.json, value)?);
            }
        }
        if at.is_bare_reference() {
            return Ok(evaluated);
        }
        self.assertions(at, value)?;
        self.combinators(at, value, &mut evaluated)?;
        match value {
            Json::Array(elements) => self.array(at, value, elements, &mut evaluated)?,
            Json::Object(given) => {
                self.dependencies(at, value, &mut evaluated)?;
                self.properties(at, given, &mut evaluated)?;
            }
            _ => {}
        }
        Ok(evaluated)
    }

    fn is_match(&mut self, pattern: &str, text: &str) -> Result<Option<bool>> {
        let result = self
            .patterns
            .is_match(pattern, text, &self.pattern_budget)?;
        self.unchecked += usize::from(result.is_none());
        Ok(result)
    }

    fn distinct(&self, values: &[Json]) -> Result<BTreeSet<String>> {
        let texts = values.iter().map(|it| Comparable(it).to_string());
        texts
            .map(|text| Ok(self.budget.spend(2 + text.len() / 2).map(|()| text)?))
            .collect()
    }

    fn assertions(&mut self, at: Location<'a>, value: &Json) -> Result<()> {
        let types = at.get("type").map(as_list).unwrap_or_default();
        require(
            types.iter().any(|it| has_type(value, it)),
            at,
            "type",
            value,
        )?;
        for (keyword, allowed) in [
            ("enum", at.get("enum").map(as_list)),
            ("const", at.get("const").map(std::slice::from_ref)),
        ] {
            if let Some(allowed) = allowed {
                require(
                    self.distinct(std::slice::from_ref(value))?
                        .is_subset(&self.distinct(allowed)?),
                    at,
                    keyword,
                    value,
                )?;
            }
        }
        match value {
            Json::Number(digits) => check_number(at, digits, value),
            Json::String(text) => {
                if let Some(pattern) = at.text("pattern") {
                    require(
                        self.is_match(pattern, text)? != Some(false),
                        at,
                        "pattern",
                        value,
                    )?;
                }
                if let Some(format) = at.text("format") {
                    let verdict = formats::matches(format, text).filter(|_| self.checks_formats);
                    self.unchecked += usize::from(verdict.is_none());
                    require(verdict != Some(false), at, "format", value)?;
                }
                check_count(at, ["minLength", "maxLength"], text.chars().count(), value)
            }
            Json::Array(elements) => {
                if at.get("uniqueItems") == Some(&Json::Bool(true)) {
                    require(
                        self.distinct(elements)?.len() == elements.len(),
                        at,
                        "uniqueItems",
                        value,
                    )?;
                }
                check_count(at, ["minItems", "maxItems"], elements.len(), value)
            }
            Json::Object(given) => {
                check_count(at, ["minProperties", "maxProperties"], given.len(), value)
            }
            Json::Null | Json::Bool(_) => Ok(()),
        }
    }

    fn combinators(
        &mut self,
        at: Location<'a>,
        value: &Json,
        evaluated: &mut Evaluated,
    ) -> Result<()> {
        let schemas = |keyword| at.get(keyword).map(as_list).unwrap_or_default();
        for schema in schemas("allOf") {
            evaluated.extend(self.check(at, schema, value)?);
        }
        for (keyword, allowed) in [("anyOf", 1..=usize::MAX), ("oneOf", 1..=1), ("not", 0..=0)] {
            let unchecked = self.unchecked;
            let mut matches = 0;
            for schema in schemas(keyword) {
                if let Some(found) = self.attempt(at, schema, value)? {
                    matches += 1;
                    evaluated.extend(found);
                }
            }
            let is_uncertain = matches > 0 && self.unchecked > unchecked;
            require(
                allowed.contains(&matches) || is_uncertain,
                at,
                keyword,
                value,
            )?;
        }
        if let Some(condition) = at.get("if") {
            let unchecked = self.unchecked;
            let found = self.attempt(at, condition, value)?;
            if let Some(schema) = at.get(if found.is_some() { "then" } else { "else" })
                && self.unchecked == unchecked
            {
                evaluated.extend(self.check(at, schema, value)?);
            }
            evaluated.extend(found.unwrap_or_default());
        }
        Ok(())
    }

    fn array(
        &mut self,
        at: Location<'a>,
        value: &Json,
        elements: &[Json],
        evaluated: &mut Evaluated,
    ) -> Result<()> {
        if let Some(schema) = at.get("contains") {
            let mut matches = 0;
            for (index, element) in elements.iter().enumerate() {
                if self.attempt(at, schema, element)?.is_some() {
                    matches += 1;
                    evaluated.insert(index);
                }
            }
            require(
                matches > 0 || at.get("minContains").is_some(),
                at,
                "contains",
                value,
            )?;
            check_count(at, ["minContains", "maxContains"], matches, value)?;
        }
        let (tuple, rest) = match at.get("items") {
            Some(Json::Array(tuple)) => (&tuple[..], at.get("additionalItems")),
            items => (
                at.get("prefixItems").map(as_list).unwrap_or_default(),
                items,
            ),
        };
        let unevaluated = at.get("unevaluatedItems");
        for (index, element) in elements.iter().enumerate() {
            if let Some(schema) = tuple
                .get(index)
                .or(rest)
                .or(unevaluated.filter(|_| !evaluated.contains(&index)))
            {
                self.check(at, schema, element)
                    .map_err(|it| it.at_index(index))?;
                evaluated.insert(index);
            }
        }
        Ok(())
    }

    /// Checks `required`, and the keywords that apply if a property is present.
    fn dependencies(
        &mut self,
        at: Location<'a>,
        value: &Json,
        evaluated: &mut Evaluated,
    ) -> Result<()> {
        let present = BTreeSet::from_iter(members(Some(value)).map(|(name, _)| name));
        let conditional = ["dependencies", "dependentRequired", "dependentSchemas"]
            .into_iter()
            .flat_map(|it| members(at.get(it)));
        for (condition, rule) in conditional
            .map(|(name, rule)| (Some(name), rule))
            .chain(at.get("required").map(|it| (None, it)))
        {
            self.budget.spend(rule.steps())?;
            if condition.is_some_and(|it| !present.contains(it)) {
                continue;
            }
            if is_schema(rule) {
                evaluated.extend(self.check(at, rule, value)?);
            } else if let Some(name) = as_list(rule)
                .iter()
                .filter_map(Json::as_str)
                .find(|it| !present.contains(it))
            {
                return Err(mismatch("the required property is missing").in_field(name));
            }
        }
        Ok(())
    }

    fn properties(
        &mut self,
        at: Location<'a>,
        given: &[(String, Json)],
        evaluated: &mut Evaluated,
    ) -> Result<()> {
        let declared = BTreeMap::from_iter(members(at.get("properties")));
        let [names, patterns, additional, unevaluated] = [
            "propertyNames",
            "patternProperties",
            "additionalProperties",
            "unevaluatedProperties",
        ]
        .map(|it| at.get(it));
        for (index, (name, value)) in given.iter().enumerate() {
            if let Some(schema) = names {
                self.check(at, schema, &Json::String(name.clone()))?;
            }
            let mut schemas = Vec::from_iter(declared.get(&**name).copied());
            for (pattern, schema) in members(patterns) {
                match self.is_match(pattern, name)? {
                    Some(is_match) => schemas.extend(is_match.then_some(schema)),
                    None => schemas.push(&Json::Bool(true)),
                }
            }
            if schemas.is_empty() {
                schemas.extend(additional.or(unevaluated.filter(|_| !evaluated.contains(&index))));
            }
            for schema in schemas {
                self.check(at, schema, value)
                    .map_err(|it| it.in_field(name))?;
                evaluated.insert(index);
            }
        }
        Ok(())
    }
}
