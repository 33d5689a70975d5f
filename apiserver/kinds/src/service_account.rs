//! The strategy of ServiceAccounts.

use crate::{KindFacts, Subresource};

pub const FACTS: KindFacts =
    KindFacts { subresources: &[Subresource::Action("token")], is_shown_when_gone: true, ..KindFacts::DEFAULT };
