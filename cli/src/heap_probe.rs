//! Counts the live bytes of the heap for `tests/month`, and leaks on request to prove that the soak notices.
//! Only the feature `heap-probe` compiles it, because every allocation updates one shared counter.

use std::io::{self, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::{env, fs, hint, thread};

use cap::Cap;
use mimalloc::MiMalloc;

use crate::output;

#[global_allocator]
static ALLOCATOR: Cap<MiMalloc> = Cap::new(MiMalloc, usize::MAX);

/// Serves the socket `heap.sock` in the directory that `HEAP_PROBE_DIR` names, if it is set.
pub(crate) fn start() {
    if let Some(directory) = env::var_os("HEAP_PROBE_DIR") {
        thread::spawn(move || {
            if let Err(error) = serve(&Path::new(&directory).join("heap.sock")) {
                output::warn(&format!("the heap probe has stopped: {error}"));
            }
        });
    }
}

fn serve(path: &Path) -> io::Result<()> {
    // An earlier process leaves its socket behind.
    let _ = fs::remove_file(path);
    let listener = UnixListener::bind(path)?;
    listener.incoming().try_for_each(|stream| respond(stream?))
}

/// Reads how many bytes to leak as a big-endian `u32`, and returns the live bytes in decimal.
fn respond(mut stream: UnixStream) -> io::Result<()> {
    let mut leaked = [0; 4];
    stream.read_exact(&mut leaked)?;
    // The block is never written, so that it does not disturb the checks of resident memory.
    hint::black_box(Vec::<u8>::with_capacity(u32::from_be_bytes(leaked) as usize).leak());
    write!(stream, "{}", ALLOCATOR.allocated())
}
