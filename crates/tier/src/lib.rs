//! Records and restore points in an object store.
