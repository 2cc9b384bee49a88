//! Loads a schema and its imports into a descriptor pool.
//!
//! Imports come from the schema's dependencies or the built-in files, never from the file system.
//! A dependency that is not imported is not parsed.

use std::collections::{BTreeSet, HashMap};

use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DescriptorPool, FileDescriptor};

use super::limits::{self, Memory};
use super::{builtin, descriptor, names, text, validation};
use crate::format::{Budget, Dependency, SchemaError, Validation};

/// The name of the schema's own file. It is not a valid import path.
const ROOT: &str = "/schema";
const IMPORT_DEPTH_MAX: usize = 100;
/// The work of linking a built-in file.
const BUILTIN_STEPS: usize = 2_000;

/// The work of copying a linked message.
const COPY_STEPS: usize = 50;

/// The linked imports of the last schema that was loaded. The versions of a subject mostly have the
/// same ones.
#[derive(Default)]
pub(crate) struct Imports<'a> {
    paths: Vec<String>,
    dependencies: Vec<Dependency<'a>>,
    exports: HashMap<String, BTreeSet<String>>,
    pool: DescriptorPool,
}

/// Returns the source of a schema and its linked file.
pub(super) fn load<'a>(
    text: &str,
    dependencies: &[Dependency<'a>],
    imports: Option<&mut Imports<'a>>,
    validation: Validation,
    budget: &Budget,
) -> Result<(FileDescriptorProto, FileDescriptor), SchemaError> {
    budget.spend(dependencies.len())?;
    let mut linker = Linker {
        texts: dependencies
            .iter()
            .map(|dependency| (dependency.name, dependency.text))
            .collect(),
        exports: HashMap::new(),
        importers: Vec::new(),
        pool: DescriptorPool::new(),
        memory: match validation {
            Validation::New => Memory::default(),
            Validation::Stored => Memory::for_stored(),
        },
        budget,
    };
    let mut source = parse(text, budget)?;
    let linkable = validation::linkable(&source, validation, &mut linker.memory, budget)?;
    if let Some(last) = imports {
        if last.paths == source.dependency && last.dependencies == dependencies {
            linker.exports.clone_from(&last.exports);
            linker.pool = last.pool.clone();
        } else {
            source
                .dependency
                .iter()
                .try_for_each(|it| linker.import(it))?;
            *last = Imports {
                paths: source.dependency.clone(),
                dependencies: dependencies.to_vec(),
                exports: linker.exports.clone(),
                pool: linker.pool.clone(),
            };
        }
        budget.spend(COPY_STEPS * linker.pool.all_messages().len())?;
    }
    linker.link(ROOT, linkable, &source)?;
    // A descriptor's custom options can be decoded only after their declarations are linked.
    if linker.pool.all_extensions().len() > 0
        && let Some(bytes) = descriptor::from_base64(text)
    {
        drop(source);
        source = text::parse(&descriptor::to_text(&bytes, &linker.pool)?, budget)?;
    }
    let linked = linker
        .pool
        .get_file_by_name(ROOT)
        .expect("the file was added to the pool");
    Ok((source, linked))
}

fn parse(text: &str, budget: &Budget) -> Result<FileDescriptorProto, SchemaError> {
    limits::check_size(text)?;
    let Some(bytes) = descriptor::from_base64(text) else {
        return text::parse(text, budget);
    };
    budget.spend(bytes.len())?;
    text::parse(
        &descriptor::to_text(&bytes, &DescriptorPool::new())?,
        budget,
    )
    .map_err(|error| within("the text of the descriptor", error))
}

struct Linker<'a> {
    texts: HashMap<&'a str, &'a str>,
    /// The files that an import of each linked file makes visible. The library does not follow
    /// chains of public imports, so it receives all of them as direct imports.
    exports: HashMap<String, BTreeSet<String>>,
    /// The imports that are being loaded, outermost first.
    importers: Vec<String>,
    pool: DescriptorPool,
    memory: Memory,
    budget: &'a Budget,
}

impl Linker<'_> {
    /// Adds a file and its imports to the pool. `source` provides the names for an error.
    fn link(
        &mut self,
        name: &str,
        mut file: FileDescriptorProto,
        source: &FileDescriptorProto,
    ) -> Result<(), SchemaError> {
        let mut visible = BTreeSet::new();
        let mut exported = BTreeSet::from([name.to_owned()]);
        for (index, import) in (0..).zip(&file.dependency) {
            self.import(import)?;
            let is_public = file.public_dependency.binary_search(&index).is_ok();
            for path in &self.exports[import] {
                self.memory.reserve(200 + 4 * path.len())?;
                self.budget.spend(10)?;
                visible.insert(path.clone());
                exported.extend(is_public.then(|| path.clone()));
            }
        }
        self.exports.insert(name.to_owned(), exported);
        file.name = Some(name.to_owned());
        file.dependency = visible.into_iter().collect();
        file.public_dependency.clear();
        file.weak_dependency.clear();
        self.pool.add_file_descriptor_proto(file).map_err(|error| {
            let place = declaration(source, error.path().unwrap_or_default());
            within(
                &place,
                SchemaError::Invalid(format!("{:.1000}", error.to_string())),
            )
        })
    }

    fn import(&mut self, path: &str) -> Result<(), SchemaError> {
        if self.exports.contains_key(path) {
            return Ok(());
        }
        limits::check_name(path)?;
        limits::require(
            self.importers.len() < IMPORT_DEPTH_MAX,
            "its imports are nested more than 100 levels deep",
        )?;
        self.load_import(path)
            .map_err(|error| within(&format!("import \"{path:.100}\""), error))
    }

    fn load_import(&mut self, path: &str) -> Result<(), SchemaError> {
        if self.importers.iter().any(|importer| importer == path) {
            return Err(SchemaError::Invalid("the imports form a cycle".into()));
        }
        let file = if let Some(text) = self.texts.get(path) {
            let source = parse(text, self.budget)?;
            validation::linkable(&source, Validation::Stored, &mut self.memory, self.budget)?
        } else {
            self.budget.spend(BUILTIN_STEPS)?;
            builtin::file(path).ok_or_else(|| {
                SchemaError::Invalid(
                    "the file is not built in; add a reference with this name".into(),
                )
            })?
        };
        self.importers.push(path.to_owned());
        self.link(path, file, &FileDescriptorProto::default())?;
        self.importers.pop();
        Ok(())
    }
}

fn within(place: &str, error: SchemaError) -> SchemaError {
    match error {
        SchemaError::Invalid(cause) if !place.is_empty() => {
            SchemaError::Invalid(format!("{place}: {cause}"))
        }
        other => other,
    }
}

/// Returns the name at a path of field numbers and indexes in `descriptor.proto`.
fn declaration(file: &FileDescriptorProto, path: &[i32]) -> String {
    let mut name = String::new();
    let mut parent = None;
    for &[number, index] in path.as_chunks().0 {
        let index = index as usize;
        let part = match (parent.take(), number) {
            (None, 4) => {
                parent = file.message_type.get(index);
                parent.map(|message| message.name())
            }
            (Some(message), 3) => {
                parent = message.nested_type.get(index);
                parent.map(|message| message.name())
            }
            (None, 5) => file.enum_type.get(index).map(|values| values.name()),
            (None, 6) => file.service.get(index).map(|service| service.name()),
            (None, 7) => file.extension.get(index).map(|field| field.name()),
            (Some(message), 2) => message.field.get(index).map(|field| field.name()),
            (Some(message), 4) => message.enum_type.get(index).map(|values| values.name()),
            _ => None,
        };
        if let Some(part) = part {
            name = names::join(&name, part);
        }
        if parent.is_none() {
            break;
        }
    }
    name
}
