//! Lets a replay send each event once, although the event may also be in dead letters and in redriven copies
//! (PROTOCOL Q26).

mod ancestors;
mod copies;
mod letters;
