//! Parses an HTTP/1 response as it arrives. Pure.
//!
//! Only the status and `Retry-After` are kept, so a response takes the same little memory whatever an endpoint sends.

use super::Outcome;

/// How much of a line is kept. The fields that matter are shorter.
const LINE_BYTES: usize = 256;
const HEAD_BYTES: usize = 512 * 1024;
/// How much of a body is read, so that its connection can be used again.
const BODY_BYTES: usize = 64 * 1024;
const VERSION: &[u8] = b"HTTP/1.";

/// Why a response has no status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Invalid {
    #[error("the endpoint does not speak HTTP/1")]
    NotHttp,
    #[error("the headers are longer than {HEAD_BYTES} bytes")]
    TooLong,
}

/// What the next bytes are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Status,
    Header,
    /// So many bytes of the body.
    Body(usize),
    /// A body that ends with the connection.
    Rest,
    ChunkSize,
    /// So many bytes of a chunk.
    Chunk(usize),
    ChunkEnd,
    Trailer,
    Complete,
    /// Nothing more is read, and the connection cannot be used again.
    Abandoned,
}

#[derive(Debug, Default)]
struct Head {
    status: u16,
    retry_after: Option<String>,
    /// The first state of the body, if a header gives it.
    body: Option<State>,
    keeps_alive: bool,
}

#[derive(Debug, Default)]
pub(super) struct Response {
    state: State,
    line: Vec<u8>,
    head: Head,
    head_bytes: usize,
    body_bytes: usize,
}

impl Response {
    fn is_in_head(&self) -> bool {
        matches!(self.state, State::Status | State::Header)
    }

    /// None until the headers have ended.
    pub(super) fn outcome(&self) -> Option<Outcome> {
        let head = &self.head;
        (!self.is_in_head()).then(|| Outcome::Status(head.status, head.retry_after.clone()))
    }

    /// Whether there is no point in reading on.
    pub(super) fn has_ended(&self) -> bool {
        matches!(self.state, State::Complete | State::Abandoned)
    }

    /// Whether the connection can take another request.
    pub(super) fn leaves_connection_open(&self) -> bool {
        self.state == State::Complete && self.head.keeps_alive
    }

    /// Takes the next bytes. A malformed body is no error, because only the status counts.
    pub(super) fn feed(&mut self, mut bytes: &[u8]) -> Result<(), Invalid> {
        while !bytes.is_empty() {
            let was_in_head = self.is_in_head();
            let taken = self.step(bytes)?;
            bytes = &bytes[taken..];
            match was_in_head {
                true => self.head_bytes += taken,
                false => self.body_bytes += taken,
            }
            if HEAD_BYTES < self.head_bytes {
                return Err(Invalid::TooLong);
            }
            if BODY_BYTES < self.body_bytes {
                self.state = State::Abandoned;
            }
        }
        Ok(())
    }

    /// Returns how many of the bytes belong to the current state.
    fn step(&mut self, bytes: &[u8]) -> Result<usize, Invalid> {
        let (state, taken) = match self.state {
            State::Body(left) if left <= bytes.len() => (State::Complete, left),
            State::Body(left) => (State::Body(left - bytes.len()), bytes.len()),
            State::Chunk(left) if left <= bytes.len() => (State::ChunkEnd, left),
            State::Chunk(left) => (State::Chunk(left - bytes.len()), bytes.len()),
            State::Rest => (State::Rest, bytes.len()),
            State::Complete | State::Abandoned => (State::Abandoned, bytes.len()),
            State::Status | State::Header | State::ChunkSize | State::ChunkEnd | State::Trailer => {
                return self.extend_line(bytes);
            }
        };
        self.state = state;
        Ok(taken)
    }

    fn extend_line(&mut self, bytes: &[u8]) -> Result<usize, Invalid> {
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let taken = end.map_or(bytes.len(), |at| at + 1);
        let kept = taken.min(LINE_BYTES - self.line.len());
        self.line.extend_from_slice(&bytes[..kept]);
        let line = self.line.trim_ascii_end();
        if self.state == State::Status && !(line.starts_with(VERSION) || VERSION.starts_with(line))
        {
            return Err(Invalid::NotHttp);
        }
        if end.is_some() {
            let line = String::from_utf8_lossy(line);
            self.state = match (self.state, line.is_empty()) {
                (State::Status, true) => State::Status,
                (State::Status, false) => {
                    self.head = Head::of_status_line(&line).ok_or(Invalid::NotHttp)?;
                    State::Header
                }
                (State::Header, true) => self.head.next_state(),
                (State::Header, false) => {
                    self.head.add_field(&line);
                    State::Header
                }
                (State::ChunkSize, _) => chunk_of(&line),
                (State::ChunkEnd, true) => State::ChunkSize,
                (State::Trailer, true) => State::Complete,
                (State::Trailer, false) => State::Trailer,
                _ => State::Abandoned,
            };
            self.line.clear();
        }
        Ok(taken)
    }
}

fn chunk_of(line: &str) -> State {
    let size = line.split(';').next().unwrap_or_default();
    match usize::from_str_radix(size.trim(), 16) {
        Ok(0) => State::Trailer,
        Ok(size) => State::Chunk(size),
        Err(_) => State::Abandoned,
    }
}

impl Head {
    fn of_status_line(line: &str) -> Option<Self> {
        let mut words = line.split_ascii_whitespace();
        let keeps_alive = words.next()? == "HTTP/1.1";
        let status = words.next()?.parse().ok()?;
        (100..1000).contains(&status).then(|| Self {
            status,
            keeps_alive,
            ..Self::default()
        })
    }

    fn add_field(&mut self, line: &str) {
        let Some((name, value)) = line.split_once(':') else {
            return;
        };
        let (is, value) = (|known| name.eq_ignore_ascii_case(known), value.trim());
        let mut options = value.rsplit(',').map(str::trim);
        if is("retry-after") {
            self.retry_after.get_or_insert_with(|| value.to_owned());
        } else if is("connection") {
            self.keeps_alive = !options.any(|it| it.eq_ignore_ascii_case("close"))
                && (self.keeps_alive || value.eq_ignore_ascii_case("keep-alive"));
        } else if is("transfer-encoding") {
            self.set_body(match options.next() {
                Some(last) if last.eq_ignore_ascii_case("chunked") => State::ChunkSize,
                _ => State::Rest,
            });
        } else if is("content-length") {
            self.set_body(match value.parse() {
                Ok(0) => State::Complete,
                Ok(length) => State::Body(length),
                Err(_) => State::Abandoned,
            });
        }
    }

    /// If headers disagree about the end of the body, the start of a next response would be unknown.
    fn set_body(&mut self, body: State) {
        self.body = Some(match self.body {
            Some(other) if other != body => State::Abandoned,
            _ => body,
        });
    }

    fn next_state(&self) -> State {
        match self.status {
            101 => State::Abandoned,
            ..200 => State::Status,
            204 | 304 => State::Complete,
            _ => self.body.unwrap_or(State::Rest),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The outcome, and whether the connection stays open. They must not depend on how the bytes arrive.
    fn parse(text: &str) -> Result<(Option<Outcome>, bool), Invalid> {
        let results = [1, 7, usize::MAX].map(|size| {
            let mut response = Response::default();
            let mut pieces = text.as_bytes().chunks(size);
            pieces.try_for_each(|piece| response.feed(piece))?;
            assert!(response.line.capacity() <= 2 * LINE_BYTES);
            Ok((response.outcome(), response.leaves_connection_open()))
        });
        assert!(results.iter().all(|it| *it == results[0]), "{results:?}");
        results[0].clone()
    }

    #[test]
    fn a_connection_stays_open_only_after_exactly_one_whole_response() {
        let ok = Some(Outcome::Status(200, None));
        for (rest, is_open) in [
            ("Content-Length: 0\r\n\r\n", true),
            ("content-length:2\n\nok", true),
            ("content-length: 2\r\ncontent-length: 2\r\n\r\nok", true),
            (
                "transfer-encoding: gzip, Chunked\r\n\r\n2;a=b\r\nok\r\nA\r\n\r\n0\r\n\r\n123\r\n0\r\nsum: 1\r\n\r\n",
                true,
            ),
            ("content-length: 3\r\n\r\nok", false),
            ("content-length: 1\r\n\r\nok", false),
            ("content-length: 2\r\ncontent-length: 3\r\n\r\nok", false),
            ("content-length: many\r\n\r\n", false),
            (
                "content-length: 5\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n",
                false,
            ),
            (
                "transfer-encoding: chunked\r\n\r\n1\r\nok\r\n0\r\n\r\n",
                false,
            ),
            (
                "connection: upgrade, Close\r\ncontent-length: 0\r\n\r\n",
                false,
            ),
            ("\r\nuntil the end", false),
        ] {
            let text = format!("HTTP/1.1 200 OK\r\n{rest}");
            assert_eq!(parse(&text), Ok((ok.clone(), is_open)), "{rest}");
        }
        for (header, is_open) in [("a: b", false), ("Connection: Keep-Alive", true)] {
            let text = format!("HTTP/1.0 204\r\n{header}\r\n\r\n");
            assert_eq!(
                parse(&text),
                Ok((Some(Outcome::Status(204, None)), is_open))
            );
        }
    }

    #[test]
    fn only_the_headers_of_the_final_response_count() {
        let text = "HTTP/1.1 103 Hints\r\nretry-after: 1\r\n\r\nHTTP/1.1 503 Busy\r\nRetry-After: 7 \r\n\r\n";
        let busy = Outcome::Status(503, Some("7".to_owned()));
        assert_eq!(parse(text), Ok((Some(busy), false)));
        for end in 0..text.len() {
            assert_eq!(parse(&text[..end]), Ok((None, false)), "{end}");
        }
    }

    #[test]
    fn long_headers_and_bodies_are_bounded() {
        let with = |header: usize, body: usize| {
            let (cookie, text) = ("c".repeat(header), "b".repeat(body));
            parse(&format!(
                "HTTP/1.1 200\r\nset-cookie: {cookie}\r\ncontent-length: {body}\r\n\r\n{text}"
            ))
        };
        let ok = Some(Outcome::Status(200, None));
        assert_eq!(with(100_000, BODY_BYTES), Ok((ok.clone(), true)));
        assert_eq!(with(1, BODY_BYTES + 1), Ok((ok, false)));
        assert_eq!(with(HEAD_BYTES, 0), Err(Invalid::TooLong));
    }

    #[test]
    fn another_protocol_is_recognised_at_once() {
        for text in ["SSH-2.0", "HTTP/2 200\r\n", "HTTP/1.1 20\r\n", "HTTP\r\n"] {
            assert_eq!(parse(text), Err(Invalid::NotHttp), "{text}");
        }
    }
}
