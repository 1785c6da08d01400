//! Reads stdin or a file in chunks, and decodes and splits them.

use std::os::fd::AsFd;
use std::path::Path;
use std::pin::Pin;

use pilgrimage_core::text_file::Decoder;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};

use super::InputFormat;
use super::split::{Item, Split};
use crate::failure::Failure;

const CHUNK_BYTES: usize = 256 * 1024;

type Input = Pin<Box<dyn AsyncRead + Send>>;

/// Where the input comes from, and how much there is if one can know.
pub(super) async fn open(file: Option<&Path>) -> Result<(Input, Option<u64>), Failure> {
    let Some(path) = file.filter(|path| *path != Path::new("-")) else {
        let cannot = |error: std::io::Error| Failure::failed(format!("read stdin: {error}"));
        let stdin = std::io::stdin()
            .as_fd()
            .try_clone_to_owned()
            .map_err(cannot)?;
        let stdin = std::fs::File::from(stdin);
        let total = stdin
            .metadata()
            .ok()
            .filter(std::fs::Metadata::is_file)
            .map(|meta| meta.len());
        return Ok((Box::pin(tokio::fs::File::from_std(stdin)), total));
    };
    let cannot = |error| Failure::failed(format!("read {}: {error}", path.display()));
    let file = tokio::fs::File::open(path).await.map_err(cannot)?;
    let meta = file.metadata().await.map_err(cannot)?;
    if meta.is_dir() {
        return Err(Failure::failed(format!(
            "read {}: it is a directory",
            path.display()
        )));
    }
    Ok((Box::pin(file), meta.is_file().then_some(meta.len())))
}

/// The items of an input. Until it [has ended](Self::has_ended), call [`fill`](Self::fill), and then take every
/// [`item`](Self::item).
pub(super) struct Reader {
    input: BufReader<Input>,
    format: InputFormat,
    decoder: Decoder,
    split: Box<dyn Split>,
    chunk: Vec<u8>,
    /// The bytes of `chunk` that are split already.
    taken: usize,
    stage: Stage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Reading,
    LastChunk,
    /// What is left is in the splitter.
    Finishing,
}

impl Reader {
    pub(super) fn new(input: Input, format: InputFormat, split: Box<dyn Split>) -> Self {
        Self {
            input: BufReader::with_capacity(CHUNK_BYTES, input),
            format,
            decoder: match format {
                InputFormat::Csv => Decoder::keeping_later_marks(),
                _ => Decoder::default(),
            },
            split,
            chunk: Vec::new(),
            taken: 0,
            stage: Stage::Reading,
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.stage != Stage::Reading
    }

    /// Waits for the next chunk, and returns its size in bytes. Cancelling it loses nothing.
    pub(super) async fn fill(&mut self) -> Result<usize, Failure> {
        let bytes = self.input.fill_buf().await;
        let bytes = bytes.map_err(|error| Failure::failed(format!("read the input: {error}")))?;
        let read = bytes.len();
        self.chunk = match self.format {
            InputFormat::Raw => bytes.to_vec(),
            format => {
                let text = self.decoder.decode(bytes, read == 0);
                text.map_err(|error| not_text(&error, format))?.into_bytes()
            }
        };
        self.taken = 0;
        self.input.consume(read);
        if read == 0 {
            self.stage = Stage::LastChunk;
        }
        Ok(read)
    }

    /// The next item that is complete with the chunks so far.
    pub(super) fn item(&mut self) -> Result<Option<Item>, Failure> {
        if self.stage != Stage::Finishing {
            let mut rest = &self.chunk[self.taken..];
            let item = self.split.next(&mut rest)?;
            self.taken = self.chunk.len() - rest.len();
            if item.is_some() || self.stage == Stage::Reading {
                return Ok(item);
            }
            self.stage = Stage::Finishing;
        }
        self.split.finish()
    }
}

fn not_text(error: &std::io::Error, format: InputFormat) -> Failure {
    let raw = match format {
        InputFormat::Lines => "; --format raw stores the bytes of each line as they are",
        _ => "",
    };
    Failure::failed(error.to_string()).hint(format!(
        "`iconv -f ENCODING -t UTF-8 FILE` converts it, for example from WINDOWS-1252 or UTF-16LE{raw}"
    ))
}
