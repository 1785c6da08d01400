//! The header that names the task of a job.

use super::Record;

/// The header's name.
pub const TASK: &str = "task";
const NAME_BYTES: usize = 128;

/// A text that cannot name a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a task's name has 1 to {NAME_BYTES} letters, digits, dots, dashes and underscores")]
pub struct InvalidTaskName;

/// Returns the text if it can name a task.
pub fn task_name(text: &str) -> Result<&str, InvalidTaskName> {
    let is_allowed = |it: u8| it.is_ascii_alphanumeric() || b"._-".contains(&it);
    let is_valid = (1..=NAME_BYTES).contains(&text.len()) && text.bytes().all(is_allowed);
    is_valid.then_some(text).ok_or(InvalidTaskName)
}

/// The task that a record names. Any other header of that name is the producer's own.
pub fn task_of(record: &Record) -> Option<&str> {
    let (_, value) = record.headers.iter().find(|it| it.0 == TASK)?;
    task_name(str::from_utf8(value).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_name_is_a_task() {
        let named = |name: &str| Record::text("{}").with_header(TASK, name.to_owned());
        assert_eq!(
            task_of(&named("shop.send_mail-2")),
            Some("shop.send_mail-2")
        );
        assert!(task_of(&named(&"a".repeat(128))).is_some());
        for other in ["", "buy milk", "a\n", "é", &"a".repeat(129)] {
            assert_eq!(task_of(&named(other)), None, "{other:?}");
        }
        assert_eq!(task_of(&Record::text("{}")), None);
    }
}
