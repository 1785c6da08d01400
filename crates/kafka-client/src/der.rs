//! Walks ASN.1 with definite lengths, in place. Certificates are verified over their original bytes.

pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const SEQUENCE: u8 = 0x30;

/// One element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Der<'a> {
    pub(crate) tag: u8,
    pub(crate) contents: &'a [u8],
    /// The tag, the length and the contents.
    pub(crate) whole: &'a [u8],
}

impl<'a> Der<'a> {
    /// The element with which `bytes` begins.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (&[tag, first], mut rest) = bytes.split_first_chunk()?;
        let length = match first {
            0..=0x7f => first.into(),
            0x81..=0x84 => number(rest.split_off(..usize::from(first & 0x7f))?)? as usize,
            _ => return None,
        };
        let contents = rest.split_off(..length)?;
        let whole = &bytes[..bytes.len() - rest.len()];
        Some(Self {
            tag,
            contents,
            whole,
        })
    }

    /// The elements in this one's contents.
    pub(crate) fn children(self) -> Option<Vec<Self>> {
        let (mut rest, mut children) = (self.contents, Vec::new());
        while !rest.is_empty() {
            let child = Self::parse(rest)?;
            rest = &rest[child.whole.len()..];
            children.push(child);
        }
        Some(children)
    }

    /// The element that is reached by taking the child at each index in turn.
    pub(crate) fn at(self, path: &[usize]) -> Option<Self> {
        (path.iter()).try_fold(self, |parent, at| parent.children()?.get(*at).copied())
    }

    pub(crate) fn number(self) -> Option<u32> {
        number(self.contents)
    }

    /// An object identifier in dotted form.
    pub(crate) fn oid(self) -> Option<String> {
        let (first, rest) = self.contents.split_first()?;
        let mut text = format!("{}.{}", first / 40, first % 40);
        for arc in rest.split_inclusive(|byte| *byte < 0x80) {
            let add = |sum: u64, byte: &u8| Some(sum.checked_mul(128)? | u64::from(byte & 0x7f));
            text += &format!(".{}", arc.iter().try_fold(0, add)?);
        }
        Some(text)
    }
}

fn number(bytes: &[u8]) -> Option<u32> {
    (bytes.iter()).try_fold(0, |sum: u32, byte| {
        Some(sum.checked_mul(256)? | u32::from(*byte))
    })
}
