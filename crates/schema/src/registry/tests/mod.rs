//! The registry's rules on a plain map.

mod identity;
mod indexes;
mod migration;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::*;
use crate::{CompatibilityLevel, Compiled, RegistryMode, SchemaReference, SchemaType, limits};

#[derive(Default)]
struct Store(BTreeMap<String, Arc<str>>);

impl Entries for Store {
    fn value(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(|value| &**value)
    }

    fn scan(&self, prefix: String, reversed: bool) -> Scan<'_> {
        let entries = self
            .0
            .range(prefix.clone()..format!("{prefix}{}", char::MAX));
        let entries = entries.map(|(key, value)| (key.as_str(), &**value));
        if reversed {
            Box::new(entries.rev())
        } else {
            Box::new(entries)
        }
    }
}

fn name(subject: &str) -> SubjectName {
    SubjectName::parse_scope("", subject).unwrap()
}

fn request(subject: &str, definition: SchemaDefinition) -> Requested {
    Requested {
        subject: name(subject),
        definition,
        normalize: false,
        id: None,
        version: None,
        guid: None,
    }
}

fn avro(schema: serde_json::Value) -> SchemaDefinition {
    SchemaDefinition::new(SchemaType::Avro, schema.to_string())
}

/// An Avro record with fields of these types.
fn record(name: &str, types: &[&str]) -> SchemaDefinition {
    let fields = types.iter().enumerate();
    let fields: Vec<_> = fields
        .map(|(n, kind)| serde_json::json!({"name": format!("f{n}"), "type": kind}))
        .collect();
    avro(serde_json::json!({"type": "record", "name": name, "fields": fields}))
}

impl Store {
    fn change<T>(
        &mut self,
        decide: impl FnOnce(Registry<'_>) -> Result<(Vec<Write>, T), RegistryError>,
    ) -> Result<T, u32> {
        let (writes, result) = decide(Registry(self)).map_err(|error| error.error_code)?;
        for (key, value) in writes {
            match value {
                Some(value) => self.0.insert(key, value),
                None => self.0.remove(&key),
            };
        }
        Ok(result)
    }

    fn submit(&mut self, request: &Requested) -> Result<SchemaVersion, u32> {
        self.change(|registry| {
            let load = |context: &str, id| Ok(Arc::new(registry.load(context, id)?.0));
            registry.register(request, &load)
        })
    }

    /// Gives the id and the version.
    fn import(
        &mut self,
        subject: &str,
        definition: SchemaDefinition,
        place: Option<(u32, u32)>,
    ) -> Result<(u32, u32), u32> {
        let (id, version) = place.unzip();
        let registered = self.submit(&Requested {
            id,
            version,
            ..request(subject, definition)
        });
        registered.map(|registered| (registered.id, registered.version))
    }

    fn register(&mut self, subject: &str, definition: SchemaDefinition) -> Result<(u32, u32), u32> {
        self.import(subject, definition, None)
    }

    fn delete(&mut self, subject: &str, permanent: bool) -> Result<(Vec<u32>, bool), u32> {
        self.change(|registry| registry.delete_subject(&name(subject), permanent, false))
    }

    fn set_level(&mut self, scope: &str, level: CompatibilityLevel) {
        self.change(|registry| registry.set_config(&name(scope), level.into()))
            .unwrap();
    }
}

#[test]
fn an_id_never_comes_to_mean_another_schema() {
    let mut store = Store::default();
    let user = || record("User", &["Part"]).with_reference(SchemaReference::new("Part", "part", 1));
    assert_eq!(store.register("part", record("Part", &["int"])), Ok((1, 1)));
    assert_eq!(store.register("user", user()), Ok((2, 1)));
    assert_eq!(store.delete("part", false), Err(RegistryError::REFERENCED));
    for subject in ["user", "part"] {
        store.delete(subject, false).unwrap();
        store.delete(subject, true).unwrap();
    }
    let kinds = store.0.keys().map(|key| key.split('\t').next().unwrap());
    assert!(
        kinds
            .into_iter()
            .all(|kind| ["schema/id", "schema/guid", "schema/bytes"].contains(&kind))
    );
    // The same text now refers to another type.
    assert_eq!(
        store.register("part", record("Part", &["string"])),
        Ok((3, 1))
    );
    assert_eq!(store.register("user", user()), Ok((4, 1)));
    assert_eq!(
        store.register("again", record("Part", &["int"])),
        Ok((1, 1))
    );
    assert_eq!(
        store.register(":.dev:part", record("Part", &["long"])),
        Ok((1, 1))
    );
}

#[test]
fn each_level_compares_with_its_versions_in_its_direction() {
    use CompatibilityLevel::*;
    // After the versions string and long: which of these types each level accepts.
    for (level, accepted) in [
        (None, [true, true, true]),
        (Backward, [false, true, true]),
        (Forward, [true, false, true]),
        (Full, [false, false, true]),
        (BackwardTransitive, [false; 3]),
        (ForwardTransitive, [false; 3]),
        (FullTransitive, [false; 3]),
    ] {
        let candidates = [r#""int""#, r#""double""#, r#"{"type":"long","x":1}"#];
        let results = candidates.map(|candidate| {
            let (mut store, avro) = (Store::default(), |text| {
                SchemaDefinition::new(SchemaType::Avro, text)
            });
            store.set_level("", None);
            store.register(":.c:s", avro(r#""string""#)).unwrap();
            store.register(":.c:s", avro(r#""long""#)).unwrap();
            store.set_level(":.c:", level);
            store.register(":.c:s", avro(candidate)).is_ok()
        });
        assert_eq!(results, accepted, "{level}");
    }
}

#[test]
fn an_import_keeps_its_numbers_and_overwrites_nothing() {
    let mut store = Store::default();
    let (a, b) = (|| record("A", &[]), || record("B", &[]));
    assert_eq!(
        store.import("s", a(), Some((7, 3))),
        Err(RegistryError::NOT_PERMITTED)
    );
    let set_mode = |store: &mut Store, mode| {
        store.change(|registry| registry.set_mode(&name(""), mode, false))
    };
    set_mode(&mut store, RegistryMode::Import).unwrap();
    assert_eq!(store.register("s", a()), Err(RegistryError::NOT_PERMITTED));
    for _ in 0..2 {
        assert_eq!(store.import("s", a(), Some((7, 3))), Ok((7, 3)));
    }
    assert_eq!(
        store.import("t", b(), Some((7, 1))),
        Err(RegistryError::ID_DIFFERS)
    );
    assert_eq!(
        store.import("s", b(), Some((8, 3))),
        Err(RegistryError::ID_DIFFERS)
    );
    set_mode(&mut store, RegistryMode::Readwrite).unwrap();
    assert_eq!(store.register("t", b()), Ok((8, 1)));
    assert_eq!(
        set_mode(&mut store, RegistryMode::Import),
        Err(RegistryError::NOT_PERMITTED)
    );
}

#[test]
fn a_large_subject_is_deleted_in_steps_and_frees_its_space() {
    let mut store = Store::default();
    store.set_level("", CompatibilityLevel::None);
    for n in 0..300 {
        store.register("s", record(&format!("R{n}"), &[])).unwrap();
    }
    assert!(store.delete("s", false).unwrap().1);
    let (first, second) = (
        store.delete("s", true).unwrap(),
        store.delete("s", true).unwrap(),
    );
    assert_eq!((first.1, second.1), (false, true));
    assert_eq!([first.0, second.0].concat(), Vec::from_iter(1..=300));
    let counted: usize = store.0.remove(&key!("bytes")).unwrap().parse().unwrap();
    assert_eq!(
        counted,
        store
            .0
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum::<usize>()
    );

    store
        .0
        .insert(key!("bytes"), limits::REGISTRY_BYTES.to_string().into());
    assert_eq!(
        store.register("s", record("R", &[])),
        Err(RegistryError::TOO_LARGE)
    );
}

#[test]
fn a_chain_of_references_is_bounded() {
    let mut store = Store::default();
    store.register("R0", record("R0", &[])).unwrap();
    let refused = (1..100).find(|n| {
        let (own, used) = (format!("R{n}"), format!("R{}", n - 1));
        let reference = SchemaReference::new(&used, &used, -1);
        store
            .register(&own, record(&own, &[&used]).with_reference(reference))
            .is_err()
    });
    assert_eq!(refused, Some(limits::REFERENCE_DEPTH + 1));
}
