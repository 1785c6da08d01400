//! Released traits, implemented as a user would: a new required method or a changed signature
//! would break such an implementation.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use pilgrimage::autoscale::{Provider, Resize};
use pilgrimage::metadata::{RaftRpc, RaftTransport, Unreachable};
use pilgrimage::storage::{Disk, DiskDir, DiskFile, OpenMode};
use pilgrimage::types::{BrokerId, Clock, NodeId, Timestamp};

/// Implements each trait with the given methods only, on a type that has nothing but `Debug` and
/// the auto traits.
macro_rules! implement {
    ($($trait:ident {
        $(fn $name:ident $(<$life:lifetime>)? ($($argument:ty),*) -> $output:ty;)+
    })+) => {
        $(const _: () = {
            #[derive(Debug)]
            struct Custom;

            impl $trait for Custom {
                $(fn $name $(<$life>)? (&$($life)? self, $(_: $argument),*) -> $output {
                    crate::any()
                })+
            }
        };)+
    };
}

implement! {
    Clock {
        fn now() -> Timestamp;
    }
    Disk {
        fn open(&Path, OpenMode) -> io::Result<Arc<dyn DiskFile>>;
        fn list(&Path) -> io::Result<Vec<String>>;
        fn exists(&Path) -> io::Result<bool>;
        fn create_dir(&Path) -> io::Result<()>;
        fn rename(&Path, &Path) -> io::Result<()>;
        fn remove(&Path) -> io::Result<()>;
        fn remove_dir(&Path) -> io::Result<()>;
        fn sync_dir(&Path) -> io::Result<()>;
        fn space(&Path) -> io::Result<(u64, u64)>;
    }
    DiskDir {
        fn sync() -> io::Result<()>;
    }
    DiskFile {
        fn write_all_at(&mut [IoSlice<'_>], u64) -> io::Result<()>;
        fn read_at(&mut [u8], u64) -> io::Result<usize>;
        fn sync_data() -> io::Result<()>;
        fn sync_all() -> io::Result<()>;
        fn set_len(u64) -> io::Result<()>;
        fn len() -> io::Result<u64>;
        fn allocate(u64) -> io::Result<()>;
        fn drop_cache() -> ();
    }
    Provider {
        fn name() -> &'static str;
        fn nodes<'a>(&'a [BrokerId]) -> BoxFuture<'a, Result<Vec<BrokerId>, String>>;
        fn resize<'a>(&'a Resize) -> BoxFuture<'a, Result<(), String>>;
    }
    RaftTransport {
        fn call(NodeId, RaftRpc, Bytes) -> BoxFuture<'_, Result<Bytes, Unreachable>>;
    }
}

// A box has these traits only if they are supertraits.
impls! {
    Box<dyn Clock>, Box<dyn Disk>, Box<dyn DiskDir>, Box<dyn DiskFile>, Box<dyn RaftTransport>:
        Send, Sync;
    Box<dyn Provider>: Send, Sync, Debug;
}
