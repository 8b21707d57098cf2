//! Has no code. Both binaries depend on this crate, so that they enable the same features of their
//! common dependencies. Otherwise, building one after the other would compile most of those again.
//! `.ci/run` fails if the features drift apart.
