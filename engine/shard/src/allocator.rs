//! Returns freed memory to the kernel.

// Links the C library, whose Rust wrapper does not export this function.
use mimalloc as _;

// SAFETY: This is the signature in mimalloc.h, and any thread may call the function at any time.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
}

/// Releases the pages that any thread freed more than a second ago. By itself, mimalloc does so only
/// when it frees another page, so a process that becomes idle would stay at its peak size.
pub(crate) fn release_free_pages() {
    mi_collect(false);
}
