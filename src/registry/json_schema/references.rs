//! Indexes the identifiers and anchors of a schema and its dependencies, and resolves `$ref` for
//! `compiler`. The indexing pass also validates the keywords of a new schema.
//!
//! Invariant: a URI is only a name. Nothing is fetched.

use std::collections::BTreeMap;
use std::ptr;

use super::keywords::{Draft, is_schema, members};
use super::model::{abbreviate, quote};
use crate::format::{Budget, SchemaError, Validation};
use crate::json::Json;
use milena_wire::CollectTree as _;

/// The limit on resolved identifiers, each of which can repeat a long base URI.
const IDENTIFIER_BYTES_MAX: usize = 4_000_000;
/// The memory for one resource, apart from its URI.
const RESOURCE_BYTES: usize = 100;

/// A schema, with the context in which it is interpreted.
#[derive(Clone, Copy)]
pub(super) struct Location<'a> {
    pub json: &'a Json,
    draft: Draft,
    resource: u32,
}

impl<'a> Location<'a> {
    pub(super) fn get(self, keyword: &str) -> Option<&'a Json> {
        self.draft.get(self.json, keyword)
    }

    pub(super) fn text(self, keyword: &str) -> Option<&'a str> {
        self.get(keyword)?.as_str()
    }

    /// Returns whether the schema has a `$ref` that disables its other keywords, as up to draft 7.
    pub(super) fn is_bare_reference(self) -> bool {
        self.draft <= Draft::V7 && self.get("$ref").is_some()
    }

    fn id(self) -> &'a str {
        self.text("$id").or(self.text("id")).unwrap_or_default()
    }
}

/// A document, or a subschema with its own `$id`.
struct Resource<'a> {
    root: Location<'a>,
    uri: String,
    /// The resource of the enclosing document. The submitted schema is number 0.
    document: u32,
}

pub(super) struct Resolver<'a> {
    resources: Vec<Resource<'a>>,
    by_name: BTreeMap<&'a str, Location<'a>>,
    by_uri: BTreeMap<String, Location<'a>>,
    by_address: BTreeMap<*const Json, Location<'a>>,
    anchors: BTreeMap<(u32, Box<str>), Location<'a>>,
    /// Indexes of the large objects that pointers pass through.
    indexes: BTreeMap<*const Json, BTreeMap<&'a str, &'a Json>>,
    identifier_bytes: usize,
    validation: Validation,
    budget: &'a Budget,
}

impl<'a> Resolver<'a> {
    pub(super) fn new(
        root: &'a Json,
        dependencies: &'a [(String, Json)],
        default_draft: Draft,
        validation: Validation,
        budget: &'a Budget,
    ) -> Result<Self, SchemaError> {
        let mut resolver = Resolver {
            resources: Vec::new(),
            by_name: BTreeMap::new(),
            by_uri: BTreeMap::new(),
            by_address: BTreeMap::new(),
            anchors: BTreeMap::new(),
            indexes: BTreeMap::new(),
            identifier_bytes: 0,
            validation,
            budget,
        };
        let root = resolver.add_resource(root, "", default_draft, None)?;
        resolver.index(root)?;
        for (name, json) in dependencies {
            let name = split_fragment(name).0;
            let uri = join(&resolver.resource(root).uri, name);
            let document = resolver.add_resource(json, &uri, root.draft, None)?;
            resolver.by_name.insert(name, document);
            resolver.by_uri.entry(uri).or_insert(document);
            resolver.index(document)?;
        }
        Ok(resolver)
    }

    pub(super) fn root(&self) -> Location<'a> {
        self.resources[0].root
    }

    /// Returns the location of `json`, which is nested in `parent`.
    pub(super) fn enter(&self, parent: Location<'a>, json: &'a Json) -> Location<'a> {
        self.by_address
            .get(&ptr::from_ref(json))
            .copied()
            .unwrap_or(Location { json, ..parent })
    }

    pub(super) fn is_new(&self, at: Location<'a>) -> bool {
        self.validation == Validation::New && self.resource(at).document == 0
    }

    /// Checks the keywords of one subschema of a new schema.
    pub(super) fn validate(&self, at: Location<'a>) -> Result<(), SchemaError> {
        if self.is_new(at)
            && let Some((value, cause)) = at.draft.find_error(at.json)
        {
            return Err(self.invalid(value, &cause));
        }
        Ok(())
    }

    /// Returns an error that names the place of `value` in the submitted schema.
    pub(super) fn invalid(&self, value: *const Json, cause: &str) -> SchemaError {
        let pointer = pointer_to(self.root().json, value).unwrap_or_default();
        SchemaError::Invalid(format!("invalid JSON Schema at #{pointer}: {cause}"))
    }

    fn resource(&self, at: Location<'a>) -> &Resource<'a> {
        &self.resources[at.resource as usize]
    }

    fn add_resource(
        &mut self,
        json: &'a Json,
        base: &str,
        draft: Draft,
        document: Option<u32>,
    ) -> Result<Location<'a>, SchemaError> {
        let root = Location {
            json,
            draft: Draft::of(json).unwrap_or(draft),
            resource: self.resources.len() as u32,
        };
        let uri = join(base, split_fragment(root.id()).0);
        self.identifier_bytes += RESOURCE_BYTES + uri.len().max(base.len());
        if self.identifier_bytes > IDENTIFIER_BYTES_MAX {
            return Err(SchemaError::TooComplex(
                "its $id values exceed 4 MB when resolved",
            ));
        }
        self.by_uri.entry(uri.clone()).or_insert(root);
        self.by_address.insert(json, root);
        self.resources.push(Resource {
            root,
            uri,
            document: document.unwrap_or(root.resource),
        });
        Ok(root)
    }

    fn index(&mut self, at: Location<'a>) -> Result<(), SchemaError> {
        self.budget.spend(3)?;
        self.validate(at)?;
        let anchors = [
            Some(split_fragment(at.id()).1),
            at.text("$anchor"),
            at.text("$dynamicAnchor"),
        ];
        for anchor in anchors.into_iter().flatten().filter(|it| !it.is_empty()) {
            self.anchors
                .entry((at.resource, anchor.into()))
                .or_insert(at);
        }
        for json in at.draft.subschemas(at.json) {
            let mut child = Location { json, ..at };
            if !split_fragment(child.id()).0.is_empty() {
                let parent = self.resource(at);
                let base = parent.uri.clone();
                child = self.add_resource(json, &base, at.draft, Some(parent.document))?;
            }
            self.index(child)?;
        }
        Ok(())
    }

    /// Returns the target of a reference. A missing one is an error in a new schema, unless it is a
    /// standard meta-schema. A stored schema may come from a registry that fetched the target.
    pub(super) fn resolve(
        &mut self,
        at: Location<'a>,
        reference: &str,
    ) -> Result<Option<Location<'a>>, SchemaError> {
        let (name, fragment) = split_fragment(reference);
        let resource = self.resource(at);
        self.budget
            .spend(5 + (reference.len() + resource.uri.len()) / 4)?;
        let roots = if name.is_empty() {
            // Some generators give subschemas an `$id`, but write pointers from the document's root.
            [
                Some(resource.root),
                Some(self.resources[resource.document as usize].root),
            ]
        } else {
            [
                self.by_name.get(name).copied(),
                self.by_uri.get(&join(&resource.uri, name)).copied(),
            ]
        };
        let fragment = percent_decode(fragment);
        let target = roots
            .iter()
            .flatten()
            .find_map(|root| self.find(*root, &fragment));
        if target.is_some() || !self.is_new(at) || name.contains("://json-schema.org/draft") {
            return Ok(target);
        }
        let cause = if roots.iter().any(Option::is_some) {
            "does not point to a schema".to_owned()
        } else {
            format!(
                "names another document, and the registry never fetches one; register that \
                 document and add it to \"references\" with the name {}",
                quote(name)
            )
        };
        Err(self.invalid(at.json, &format!("$ref {} {cause}", quote(reference))))
    }

    /// Returns the outermost schema in the resources of `scope` that overrides the `target` of a
    /// `$dynamicRef` or `$recursiveRef`.
    pub(super) fn overriding(
        &mut self,
        target: Location<'a>,
        reference: &str,
        scope: &[Location<'a>],
    ) -> Result<Option<Location<'a>>, SchemaError> {
        let (_, anchor) = split_fragment(reference);
        let is_dynamic = |at: &Location<'a>| match anchor {
            "" => at.json.get("$recursiveAnchor") == Some(&Json::Bool(true)),
            _ => at.text("$dynamicAnchor") == Some(anchor),
        };
        if !is_dynamic(&target) {
            return Ok(None);
        }
        for at in scope {
            let found = self.find(self.resource(*at).root, anchor);
            self.budget
                .spend(1 + anchor.len() + found.map_or(0, |it| it.json.steps()))?;
            if found.as_ref().is_some_and(is_dynamic) {
                return Ok(found);
            }
        }
        Ok(None)
    }

    fn find(&mut self, root: Location<'a>, fragment: &str) -> Option<Location<'a>> {
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return self.anchors.get(&(root.resource, fragment.into())).copied();
        }
        let mut at = root;
        for token in fragment.split('/').skip(1) {
            let name = token.replace("~1", "/").replace("~0", "~");
            let child = match at.json {
                Json::Array(elements) => elements.get(name.parse::<usize>().ok()?)?,
                Json::Object(entries) if entries.len() > 16 => *self
                    .indexes
                    .entry(at.json)
                    .or_insert_with(|| members(Some(at.json)).collect_tree())
                    .get(name.as_str())?,
                other => other.get(&name)?,
            };
            at = self.enter(at, child);
        }
        is_schema(at.json).then_some(at)
    }
}

fn pointer_to(json: &Json, target: *const Json) -> Option<String> {
    match json {
        _ if ptr::eq(json, target) => Some(String::new()),
        Json::Array(elements) => elements.iter().enumerate().find_map(|(index, element)| {
            pointer_to(element, target).map(|rest| format!("/{index}{rest}"))
        }),
        _ => members(Some(json)).find_map(|(name, value)| {
            let rest = pointer_to(value, target)?;
            let token = abbreviate(name).replace('~', "~0").replace('/', "~1");
            Some(format!("/{token}{rest}"))
        }),
    }
}

fn split_fragment(uri: &str) -> (&str, &str) {
    uri.split_once('#').unwrap_or((uri, ""))
}

/// Splits a URI into `scheme:`, `//authority` and the rest. Each part may be empty.
fn split_uri(uri: &str) -> (&str, &str, &str) {
    let colon = uri
        .find([':', '/'])
        .filter(|at| uri[*at..].starts_with(':'));
    let (scheme, rest) = uri.split_at(colon.map_or(0, |at| at + 1));
    let end = rest
        .strip_prefix("//")
        .map_or(0, |host| 2 + host.find('/').unwrap_or(host.len()));
    (scheme, &rest[..end], &rest[end..])
}

/// Resolves a reference without a fragment (RFC 3986, section 5.2). The base may be relative.
fn join(base: &str, reference: &str) -> String {
    let (scheme, authority, base_path) = split_uri(base);
    let path = match split_uri(reference) {
        ("", "", "") => return base.to_owned(),
        ("", "", path) if path.starts_with('/') => path.to_owned(),
        ("", "", path) => match base_path.rsplit_once('/') {
            Some((directory, _)) => format!("{directory}/{path}"),
            None if authority.is_empty() => path.to_owned(),
            None => format!("/{path}"),
        },
        ("", ..) => return format!("{scheme}{reference}"),
        _ => return reference.to_owned(),
    };
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match (segment, segments.as_slice()) {
            (".", _) | ("..", [""]) => {}
            ("..", [.., last]) if *last != ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    format!("{scheme}{authority}{}", segments.join("/"))
}

fn percent_decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let (byte, rest) = part
            .split_at_checked(2)
            .and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)))
            .unwrap_or((b'%', part));
        bytes.push(byte);
        bytes.extend(rest.bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
