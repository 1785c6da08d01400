//! How the printer spells the name of a type or custom option, whichever way the author qualified it.

use std::collections::HashSet;

use prost_reflect::DescriptorPool;

use super::descriptor::{join, scopes};

/// Words that the parser would not take for the start of a type name.
const KEYWORDS: &str = "bool bytes double enum extend extensions fixed32 fixed64 float group int32 int64 map \
    message oneof option optional repeated required reserved sfixed32 sfixed64 sint32 sint64 stream string uint32 \
    uint64";

/// The names that can hide another name in an outer scope.
pub(super) struct Names {
    declared: HashSet<String>,
    /// The types in the schema's own package.
    local: HashSet<String>,
    /// The last components of the names that are declared inside another.
    inner: HashSet<String>,
}

impl Names {
    pub(super) fn new(pool: &DescriptorPool, package: &str) -> Self {
        let (mut declared, mut local) = (HashSet::new(), HashSet::new());
        let mut add = |name: &str, its_package: &str| {
            declared.insert(name.to_owned());
            if its_package == package {
                local.insert(name.to_owned());
            }
        };
        pool.all_messages()
            .for_each(|found| add(found.full_name(), found.package_name()));
        pool.all_enums()
            .for_each(|found| add(found.full_name(), found.package_name()));
        pool.services()
            .for_each(|found| add(found.full_name(), found.package_name()));
        for file in pool.files() {
            declared.extend(scopes(file.package_name()).map(str::to_owned));
        }
        let extensions: Vec<_> = pool.all_extensions().collect();
        let inner = (declared.iter().map(String::as_str))
            .chain(extensions.iter().map(|found| found.full_name()))
            .filter_map(|name| Some(name.rsplit_once('.')?.1.to_owned()))
            .collect();
        Self {
            declared,
            local,
            inner,
        }
    }

    /// The spelling of a custom option in any scope. In the package `io.confluent`, for example,
    /// `confluent.field_meta` needs the leading dot.
    pub(super) fn spell_option(&self, full: &str) -> String {
        let first = full.split('.').next().unwrap_or(full);
        let dot = if self.inner.contains(first) { "." } else { "" };
        format!("({dot}{full})")
    }

    /// The spelling of `.absolute.Name` in `scope`: relative within the package, in full outside it, and with
    /// the leading dot where that would mean something else.
    pub(super) fn spell<'a>(&self, scope: &str, absolute: &'a str) -> &'a str {
        let full = absolute.trim_start_matches('.');
        let relative = scopes(scope)
            .find_map(|outer| full.strip_prefix(outer)?.strip_prefix('.'))
            .filter(|_| self.local.contains(full));
        let mut spellings = relative.into_iter().chain([full]);
        spellings
            .find(|name| self.means(scope, name, full))
            .unwrap_or(absolute)
    }

    fn means(&self, scope: &str, name: &str, full: &str) -> bool {
        let first = name.split('.').next().unwrap_or(name);
        let found = scopes(scope).find(|outer| self.declared.contains(&join(outer, first)));
        found.is_some_and(|outer| join(outer, name) == full)
            && !KEYWORDS.split(' ').any(|word| word == first)
    }
}
