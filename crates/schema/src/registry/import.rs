//! What an import may take, and the GUIDs that it keeps.

use uuid::Uuid;

use super::candidate::Candidate;
use super::edit::Edit;
use super::{Padded, Registry, Version, key};
use crate::RegistryError;

/// Parses the GUID of an import.
pub fn parse_guid(text: &str) -> Result<Uuid, RegistryError> {
    text.trim().parse().map_err(|_| {
        let message = format!("The GUID '{text:.100}' is not a UUID");
        RegistryError::new(RegistryError::INVALID_SCHEMA, message)
    })
}

fn differs(message: String) -> Result<(), RegistryError> {
    Err(RegistryError::new(RegistryError::ID_DIFFERS, message))
}

impl<'a> Registry<'a> {
    /// The GUID that an id had in another registry.
    pub(super) fn imported_guid(self, context: &str, id: u32) -> Option<&'a str> {
        self.0.value(&key!("imported", context, Padded(id)))
    }

    /// Checks that the id, the version and the GUID do not belong to another schema.
    pub(super) fn check_import(
        self,
        version: &Version,
        candidate: &Candidate,
        guid: Option<Uuid>,
    ) -> Result<(), RegistryError> {
        let (subject, number, id) = (&version.subject, version.number, version.id);
        let own = self.guid(subject.context(), id);
        if own.is_some_and(|own| own != candidate.guid.to_string()) {
            return differs(format!("The id {id} belongs to another schema"));
        }
        let taken = self.numbered(subject.as_str(), number);
        if let Some(taken) = taken.filter(|taken| taken.id != id) {
            let taken = taken.id;
            return differs(format!(
                "Version {number} of '{subject}' has the id {taken}, not {id}"
            ));
        }
        let Some(guid) = guid.filter(|guid| *guid != candidate.guid) else {
            return Ok(());
        };
        let imported = own.and(self.imported_guid(subject.context(), id));
        if let Some(imported) = imported.filter(|imported| *imported != guid.to_string()) {
            return differs(format!("The id {id} has the GUID {imported}, not {guid}"));
        }
        let mut holders = self.ids_of_guid(guid);
        if holders.any(|(context, id)| {
            (self.stored_form(context, id)).is_ok_and(|other| other != candidate.definition)
        }) {
            return differs(format!("The GUID {guid} belongs to another schema"));
        }
        Ok(())
    }

    /// Gives an id its GUID of another registry, or with none, removes it.
    pub(super) fn set_imported_guid(
        self,
        context: &str,
        id: u32,
        guid: Option<Uuid>,
        edit: &mut Edit,
    ) {
        if let Some(former) = self.imported_guid(context, id) {
            edit.delete(key!("guid", former, context, Padded(id)));
            edit.delete(key!("imported", context, Padded(id)));
        }
        if let Some(guid) = guid {
            edit.put(key!("guid", guid, context, Padded(id)), "");
            edit.put(key!("imported", context, Padded(id)), &guid.to_string());
        }
    }
}
