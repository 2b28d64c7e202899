//! Many rules, schedules and other things that users add.
