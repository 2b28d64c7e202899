//! Code that is needed only for the data of earlier releases. A partition that this release has created never has
//! work for it.

pub(crate) mod indexed;
