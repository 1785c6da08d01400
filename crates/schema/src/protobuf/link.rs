//! Resolving a file's imports and type names, with the references and the built-in files alone.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    rc::Rc,
};

use prost_reflect::{DescriptorError, DescriptorPool, Kind, prost::Message as _};

use super::{
    builtin,
    descriptor::{Enum, Field, File, Type, camel_case, join},
    source,
    validate::Validator,
};
use crate::{Import, float_text::float_text};

/// The files that are linked so far. The root file has the empty name, which no import can have.
#[derive(Clone, Default)]
pub(super) struct Linker {
    pool: DescriptorPool,
    validator: Validator,
    files: Vec<Rc<File>>,
    /// For each file, the files that an import of it makes visible.
    exports: HashMap<String, BTreeSet<String>>,
    references: Vec<String>,
    /// The flaws of the file that was linked last.
    pub(super) flaws: Vec<String>,
}

impl Linker {
    /// Links the references. Of two with one name, the first counts.
    pub(super) fn new(imports: &[Import<'_>]) -> Result<Self, String> {
        let mut linker = Self::default();
        for Import { name, text } in imports {
            // The well-known types have their own JSON forms, so a reference cannot replace them.
            if name.is_empty() || linker.exports.contains_key(*name) || builtin::is_well_known(name)
            {
                continue;
            }
            source::parse(text)
                .and_then(|file| linker.add(name, file))
                .map_err(|error| format!("in the import \"{name:.200}\": {error}"))?;
            linker.references.push((*name).to_owned());
        }
        Ok(linker)
    }

    /// Links the schema's own file, and returns it with full type names.
    pub(super) fn add_root(&mut self, file: File) -> Result<File, String> {
        let file = self.link(file)?;
        // Other registries accept a reference whose name differs from the import that it stands for.
        let files = self.files.iter().map(Rc::as_ref).chain([&file]);
        let imported: HashSet<_> = files.flat_map(|file| &file.imports).collect();
        let spare = self
            .references
            .iter()
            .filter(|name| !imported.contains(name));
        let mut missing = file
            .imports
            .iter()
            .filter(|name| !self.exports.contains_key(*name));
        match missing.nth(spare.count()) {
            Some(name) => Err(format!(
                "the import \"{name:.200}\" is neither a reference nor built in"
            )),
            None => Ok(file),
        }
    }

    pub(super) fn pool(&self) -> &DescriptorPool {
        &self.pool
    }

    /// The imported files, with full type names.
    pub(super) fn files(&self) -> impl Iterator<Item = &File> {
        self.files.iter().map(Rc::as_ref)
    }

    fn add(&mut self, name: &str, mut file: File) -> Result<(), String> {
        name.clone_into(&mut file.name);
        let file = self.link(file)?;
        let public: HashSet<_> = file.public_imports.iter().collect();
        let public = (0..)
            .zip(&file.imports)
            .filter(|(index, _)| public.contains(index));
        let mut exports = self.visible(public.map(|(_, name)| name));
        exports.insert(file.name.clone());
        self.exports.insert(file.name.clone(), exports);
        self.files.push(Rc::new(file));
        Ok(())
    }

    /// The files that `imports` make visible. An import that names no file may stand for any reference.
    fn visible<'a>(&self, imports: impl Iterator<Item = &'a String>) -> BTreeSet<String> {
        let mut visible = BTreeSet::new();
        let mut unmatched = false;
        for name in imports {
            match self.exports.get(name) {
                Some(exports) => visible.extend(exports),
                None => unmatched = true,
            }
        }
        if unmatched {
            visible.extend(&self.references);
        }
        visible.into_iter().cloned().collect()
    }

    fn link(&mut self, mut file: File) -> Result<File, String> {
        self.validator.file(&file)?;
        let flaws = std::mem::take(&mut self.validator.flaws);
        for name in &file.imports {
            if *name == file.name {
                return Err(format!("\"{name:.200}\" imports itself"));
            }
            if !self.exports.contains_key(name)
                && let Some(built_in) = builtin::file(name)
            {
                self.add(name, built_in?)?;
            }
        }
        let mut outline = outline(file.clone(), self.visible(file.imports.iter()))?;
        // The pool checks the first value of an enum too, but only in proto3.
        if !flaws.is_empty() {
            outline.syntax.clear();
        }
        self.pool
            .decode_file_descriptor_proto(outline.encode_to_vec().as_slice())
            .map_err(describe)?;
        self.resolve(&mut file)?;
        self.flaws = flaws.into_iter().collect();
        Ok(file)
    }

    /// Replaces the names in `file` with the full names that the pool found for them.
    fn resolve(&mut self, file: &mut File) -> Result<(), String> {
        for service in &mut file.services {
            let linked = self
                .pool
                .get_service_by_name(&join(&file.package, &service.name));
            for (method, linked) in service
                .methods
                .iter_mut()
                .zip(linked.iter().flat_map(|linked| linked.methods()))
            {
                method.input = self.absolute(linked.input().full_name())?;
                method.output = self.absolute(linked.output().full_name())?;
            }
        }
        self.resolve_extensions(&file.package, &mut file.extensions)?;
        file.each_message(&mut |name, message| {
            let linked = self.pool.get_message_by_name(name);
            for field in &mut message.fields {
                if let Some(linked) = linked
                    .as_ref()
                    .and_then(|linked| linked.get_field_by_name(&field.name))
                {
                    self.resolve_field(field, &linked.kind())?;
                }
            }
            self.resolve_extensions(name, &mut message.extensions)
        })
    }

    fn resolve_extensions(&mut self, scope: &str, extensions: &mut [Field]) -> Result<(), String> {
        for field in extensions {
            if let Some(linked) = self.pool.get_extension_by_name(&join(scope, &field.name)) {
                field.extendee = self.absolute(linked.containing_message().full_name())?;
                self.resolve_field(field, &linked.kind())?;
            }
        }
        Ok(())
    }

    fn resolve_field(&mut self, field: &mut Field, kind: &Kind) -> Result<(), String> {
        match kind {
            Kind::Message(message) => {
                field.type_name = self.absolute(message.full_name())?;
                if field.ty() != Type::Group {
                    field.ty = Type::Message.into();
                }
            }
            Kind::Enum(declared) => {
                field.type_name = self.absolute(declared.full_name())?;
                field.ty = Type::Enum.into();
            }
            _ => {}
        }
        // Compilers differ in how they spell these, and in whether they fill in the JSON name.
        if let Some(default) = &mut field.default_value {
            let spelled = match kind {
                Kind::Float => default.parse::<f32>().map(float_text).ok(),
                Kind::Double => default.parse::<f64>().map(float_text).ok(),
                _ => None,
            };
            if let Some(spelled) = spelled {
                *default = spelled.trim_end_matches(".0").to_ascii_lowercase();
            }
        }
        field
            .json_name
            .take_if(|name| *name == camel_case(&field.name));
        Ok(())
    }

    fn absolute(&mut self, full_name: &str) -> Result<String, String> {
        self.validator.count(full_name)?;
        Ok(format!(".{full_name}"))
    }
}

/// What the pool gets of a file: its names, numbers and types.
///
/// The pool would refuse options that are not declared, which registries accept. Without options it knows no
/// enum aliases, so those go too, with the defaults that could name them.
fn outline(mut file: File, visible: BTreeSet<String>) -> Result<File, String> {
    fn strip(fields: &mut [Field], enums: &mut [Enum]) {
        for field in fields {
            field.options.clear();
            field.proto3_optional |= field.oneof.take().is_some();
            field.default_value.take_if(|_| !field.type_name.is_empty());
        }
        for declared in enums {
            let mut numbers = HashSet::new();
            declared.options.clear();
            declared.values.retain(|value| numbers.insert(value.number));
            declared
                .values
                .iter_mut()
                .for_each(|value| value.options.clear());
        }
    }
    file.imports = visible.into_iter().collect();
    file.public_imports.clear();
    file.weak_imports.clear();
    file.options.clear();
    strip(&mut file.extensions, &mut file.enums);
    for service in &mut file.services {
        service.options.clear();
        service
            .methods
            .iter_mut()
            .for_each(|method| method.options.clear());
    }
    let mut similar_names = false;
    file.each_message(&mut |_, message| {
        message.options.clear();
        message
            .oneofs
            .iter_mut()
            .for_each(|oneof| oneof.options.clear());
        message
            .extension_ranges
            .iter_mut()
            .for_each(|range| range.options.clear());
        strip(&mut message.fields, &mut message.enums);
        strip(&mut message.extensions, &mut []);
        let folded = message
            .fields
            .iter()
            .map(|field| field.name.replace('_', "").to_ascii_lowercase());
        similar_names |= folded.collect::<HashSet<_>>().len() < message.fields.len();
        Ok(())
    })?;
    // In proto3 the pool refuses `user_id` beside `userid`, which protoc allows.
    if similar_names {
        file.syntax.clear();
    }
    Ok(file)
}

fn describe(error: DescriptorError) -> String {
    let message = error.to_string();
    let undefined = message
        .strip_prefix("name '")
        .and_then(|rest| rest.strip_suffix("' is not defined"));
    match undefined {
        Some(name) => format!("type \"{name:.300}\" is not defined"),
        None => format!("{message:.300}"),
    }
}
