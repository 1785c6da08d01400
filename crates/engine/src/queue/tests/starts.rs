//! The tokens of a queue after a node's start.

use super::*;

#[test]
fn a_start_changes_only_the_tokens_of_new_messages() {
    let [mut lost, mut restored] = [(); 2].map(|()| Bed::with(settings(), 2));
    let held = restored.take(1)[0].token;
    assert_eq!(lost.take(1)[0].token, held);
    let stale = lost.take(1)[0].token;

    assert!(restored.queue.note_start(1 << 40));
    assert!(!restored.queue.note_start(1 << 40));
    restored.shadow = restored.queue.stored();
    restored.fail_over();
    let new = restored.take(1)[0].token;
    assert_eq!((new.offset(), new.generation()), (stale.offset(), 1 << 40));
    let results = [stale, held, new].map(|it| restored.say(it, Action::Accept));
    assert_eq!(results, [Err(LockLost), Ok(()), Ok(())]);
}

#[test]
fn no_number_of_starts_voids_a_token() {
    let mut bed = Bed::with(settings(), 30);
    let mut held = Vec::new();
    for start in 0..30 {
        assert!(bed.queue.note_start((1 << 40) + start));
        bed.shadow = bed.queue.stored();
        let token = bed.take(1)[0].token;
        // Until then, the partition has a finished start to forget.
        assert!(
            20 < start || token.generation() == (1 << 40) + start,
            "{start}"
        );
        match start < 20 && start % 4 != 0 {
            true => bed.say(token, Action::Accept).unwrap(),
            false => held.push(token),
        }
    }
    for token in held {
        assert_eq!(bed.say(token, Action::Accept), Ok(()), "{token}");
    }
}
