//! The HTML of `minictl ui`.
