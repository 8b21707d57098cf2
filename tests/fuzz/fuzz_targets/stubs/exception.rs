//! A stub for the server's error type. The real type converts into an HTTP response, so using it
//! would pull in a web server.

pub(crate) use hadal_hadoop::exception::ILLEGAL_ARGUMENT;

#[derive(Debug)]
pub(crate) struct RemoteException;

impl RemoteException {
    pub(crate) fn new(_class: &str, message: impl Into<String>) -> Self {
        drop(message.into());
        Self
    }

    pub(crate) fn parameter(name: &str, reason: impl std::fmt::Display) -> Self {
        Self::new(ILLEGAL_ARGUMENT, format!("{name}: {reason}"))
    }
}
