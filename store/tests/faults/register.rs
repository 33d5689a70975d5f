//! Checks whether the history of one key is linearizable: whether the calls can be put in one order that explains all
//! results, with each call taking effect between its start and its end. It uses the search of Wing and Gong, with
//! Lowe's cache of visited states.
//!
//! A *definite* call has certainly taken effect. A *maybe* call got no response, so the order may leave it out.
//!
//! This is our own implementation, because porcupine-rs 0.3.0 depends on criterion, regex and rand even as a library.
//! It also does not support calls with an unknown outcome, which faults cause.

use std::collections::HashSet;

/// The value of a key; `None` if the key does not exist. Values are unique in a history.
pub type Value = Option<u64>;

/// An operation with its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    Get(Value),
    Put(u64),
    /// A delete, and whether the key existed. Unknown without a response.
    Delete(Option<bool>),
    /// Writes the second value if the key has the first one. `Err` contains the value that the key had instead.
    Cas(u64, u64, Result<(), Value>),
    /// Revokes a lease. This removes the key if it still has the value that was written with the lease.
    Revoke(u64),
}

/// A call on one key.
#[derive(Debug, Clone)]
pub struct Call {
    pub client: usize,
    pub started_us: u64,
    /// `u64::MAX` if there was no response. The call may then take effect at any later time.
    pub ended_us: u64,
    /// Whether the call may also never take effect.
    pub maybe: bool,
    pub op: Op,
}

/// The state after `op`; `None` if its result is impossible in this state.
fn step(state: Value, op: &Op) -> Option<Value> {
    match op {
        Op::Get(seen) => (*seen == state).then_some(state),
        Op::Put(value) => Some(Some(*value)),
        Op::Delete(there) => there.is_none_or(|there| there == state.is_some()).then_some(None),
        Op::Cas(expected, new, Ok(())) => (state == Some(*expected)).then_some(Some(*new)),
        Op::Cas(expected, _, Err(found)) => (state == *found && state != Some(*expected)).then_some(state),
        Op::Revoke(value) => Some(state.filter(|there| there != value)),
    }
}

/// A position in the search: the calls linearized so far, and the key's value after them.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Position {
    /// The index of the first definite call that has not been linearized yet.
    first: usize,
    /// The definite calls after `first` that have been linearized.
    ahead: Vec<usize>,
    /// The maybe calls that have been linearized.
    maybe: Vec<usize>,
    state: Value,
}

/// After this many positions the search gives up.
const MAX_POSITIONS: usize = 2_000_000;

/// Searches for a valid linearization of the calls. The error describes where the longest attempt got stuck.
pub fn check(mut calls: Vec<Call>) -> Result<(), String> {
    calls.sort_by_key(|call| call.started_us);
    let (maybe, definite): (Vec<Call>, Vec<Call>) = calls.into_iter().partition(|call| call.maybe);
    let begin = Position { first: 0, ahead: Vec::new(), maybe: Vec::new(), state: None };
    let mut best = begin.clone();
    let mut seen = HashSet::new();
    let mut stack = vec![begin];

    while let Some(position) = stack.pop() {
        if position.first == definite.len() {
            return Ok(());
        }
        if position.first + position.ahead.len() > best.first + best.ahead.len() {
            best = position.clone();
        }
        if seen.len() > MAX_POSITIONS {
            return Err(format!("undecided after {MAX_POSITIONS} places; {}", describe_dead_end(&best, &definite)));
        }
        if seen.insert(position.clone()) {
            push_next(&position, &definite, &maybe, &mut stack);
        }
    }

    Err(describe_dead_end(&best, &definite))
}

/// Pushes every position that linearizes one more call. A call can be next only if it began before all remaining
/// definite calls ended.
fn push_next(position: &Position, definite: &[Call], maybe: &[Call], stack: &mut Vec<Position>) {
    let open = |index: &usize| !position.ahead.contains(index);
    let mut earliest_end = u64::MAX;
    let mut ready = Vec::new();
    for index in (position.first..definite.len()).filter(open) {
        if definite[index].started_us > earliest_end {
            break;
        }
        earliest_end = earliest_end.min(definite[index].ended_us);
        ready.push(index);
    }

    ready.retain(|index| definite[*index].started_us <= earliest_end);
    let mut tried = Vec::new();
    for (index, call) in maybe.iter().enumerate().take_while(|(_, call)| call.started_us <= earliest_end) {
        let Some(state) = step(position.state, &call.op) else { continue };
        // Of several equal calls, it is enough to try the first one. A call that changes nothing need not be tried.
        if position.maybe.contains(&index) || state == position.state || tried.contains(&&call.op) {
            continue;
        }

        tried.push(&call.op);
        let mut next = Position { state, ..position.clone() };
        next.maybe.push(index);
        next.maybe.sort_unstable();
        stack.push(next);
    }

    // The call that ends first is tried first.
    ready.sort_by_key(|index| std::cmp::Reverse(definite[*index].ended_us));
    for index in ready {
        let Some(state) = step(position.state, &definite[index].op) else { continue };
        let mut next = Position { state, ..position.clone() };
        next.ahead.push(index);
        next.ahead.sort_unstable();
        while next.ahead.first() == Some(&next.first) {
            next.ahead.remove(0);
            next.first += 1;
        }
        stack.push(next);
    }
}

fn describe_dead_end(best: &Position, definite: &[Call]) -> String {
    let around: Vec<String> = definite[best.first.saturating_sub(6)..(best.first + 8).min(definite.len())]
        .iter()
        .map(|call| format!("{}..{} client {}: {:?}", call.started_us, call.ended_us, call.client, call.op))
        .collect();
    format!(
        "no order after {} of {} calls, with the value {:?}; around there (µs):\n  {}",
        best.first + best.ahead.len(),
        definite.len(),
        best.state,
        around.join("\n  ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_linearizable_histories_are_accepted() {
        let call =
            |started_us, ended_us, op: Op| Call { client: 0, started_us, ended_us, maybe: ended_us == u64::MAX, op };
        let never = u64::MAX;
        let table = [
            ("one after the other", vec![call(0, 1, Op::Put(1)), call(2, 3, Op::Get(Some(1)))], true),
            ("a read of the past", vec![call(0, 1, Op::Put(1)), call(2, 3, Op::Get(None))], false),
            ("a read beside the write", vec![call(0, 5, Op::Put(1)), call(2, 3, Op::Get(None))], true),
            (
                "back in time",
                vec![call(0, 9, Op::Put(1)), call(1, 2, Op::Get(Some(1))), call(3, 4, Op::Get(None))],
                false,
            ),
            (
                "an unknown put that was",
                vec![call(0, never, Op::Put(1)), call(5, 6, Op::Get(None)), call(7, 8, Op::Get(Some(1)))],
                true,
            ),
            ("an unknown put that was not", vec![call(0, never, Op::Put(1)), call(5, 6, Op::Get(None))], true),
            (
                "an unknown delete",
                vec![
                    call(0, 1, Op::Put(1)),
                    call(2, never, Op::Delete(None)),
                    call(3, 4, Op::Get(Some(1))),
                    call(5, 6, Op::Get(None)),
                ],
                true,
            ),
            (
                "two exchanges of one value",
                vec![call(0, 1, Op::Put(1)), call(2, 9, Op::Cas(1, 2, Ok(()))), call(2, 9, Op::Cas(1, 3, Ok(())))],
                false,
            ),
            (
                "an exchange that found another",
                vec![
                    call(0, 1, Op::Put(1)),
                    call(2, 9, Op::Cas(1, 2, Ok(()))),
                    call(2, 9, Op::Cas(1, 3, Err(Some(2)))),
                ],
                true,
            ),
            (
                "a lease that ends takes only its own",
                vec![call(0, 1, Op::Put(1)), call(2, 3, Op::Revoke(7)), call(4, 5, Op::Get(None))],
                false,
            ),
            ("a delete of nothing that took something", vec![call(0, 1, Op::Delete(Some(true)))], false),
        ];
        for (what, calls, expected) in table {
            assert_eq!(check(calls).is_ok(), expected, "{what}");
        }
    }
}
